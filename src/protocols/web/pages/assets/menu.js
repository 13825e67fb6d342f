// The menu of a row. It offers the actions of the selection toolbar that are available for that row.

import { element } from './dialogs.js';
import * as rows from './rows.js';

let closeMenu = null;

/** Opens or closes the menu below `button`. `run` receives the name of the chosen action, which applies to the focused row. */
export function toggle(button, run) {
  const wasOpen = button.ariaExpanded === 'true';
  closeMenu?.();
  if (wasOpen) return;
  const close = (refocus = false) => {
    if (closeMenu !== close) return;
    closeMenu = null;
    button.ariaExpanded = 'false';
    if (refocus) button.focus();
    menu.remove();
  };
  const items = rows.actionsFor(rows.closestRow(button)).map((action) => {
    const onclick = () => {
      close(true);
      run(action.dataset.action);
    };
    return element('button', { role: 'menuitem', tabindex: -1, class: action.className, onclick }, action.textContent);
  });
  const onkeydown = (event) => {
    event.stopPropagation();
    const index = items.indexOf(document.activeElement);
    const next = { ArrowDown: (index + 1) % items.length, ArrowUp: index - 1, Home: 0, End: -1 }[event.key];
    if (next !== undefined) {
      event.preventDefault();
      items.at(next).focus();
    } else if (event.key === 'Escape' || event.key === 'Tab') {
      close(true);
    }
  };
  const menu = element('div', {
    class: 'row-menu',
    role: 'menu',
    'aria-label': button.ariaLabel,
    onkeydown,
    // Safari does not focus a button that is clicked, so the menu would close before the click.
    onmousedown: (event) => event.preventDefault(),
    onfocusout: ({ relatedTarget }) => relatedTarget === button || menu.contains(relatedTarget) || close(),
  }, ...items);
  closeMenu = close;
  button.ariaExpanded = 'true';
  button.closest('main').append(menu);
  const anchor = button.getBoundingClientRect();
  const fitsBelow = anchor.bottom + menu.offsetHeight < innerHeight;
  menu.style.top = `${scrollY + (fitsBelow ? anchor.bottom : Math.max(0, anchor.top - menu.offsetHeight))}px`;
  menu.style.left = `${scrollX + anchor.right - menu.offsetWidth}px`;
  items[0]?.focus({ preventScroll: true });
}
