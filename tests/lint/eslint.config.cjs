// CommonJS, because only `require` finds the packages through NODE_PATH.
const js = require("@eslint/js");
const globals = require("globals");

module.exports = [
  js.configs.recommended,
  { files: ["src/**"], languageOptions: { globals: globals.browser } },
  // A test script runs in Node.js or in a page.
  { ignores: ["src/**"], languageOptions: { globals: { ...globals.node, ...globals.browser } } },
];
