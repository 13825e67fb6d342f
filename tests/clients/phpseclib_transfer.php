<?php
// Uploads, renames, lists and downloads a file with phpseclib 3. tests/ssh/libraries.rs describes the arguments.

require 'phpseclib3/autoload.php';

use phpseclib3\Crypt\PublicKeyLoader;
use phpseclib3\Net\SFTP;

[, $host, $port, $user, $method, $credential, $upload, $download, $name, $idle] = $argv;
$sftp = new SFTP($host, (int) $port);
$check = fn ($result, $step) => $result ?: throw new RuntimeException("$step failed: " . $sftp->getLastSFTPError());
$check($sftp->login($user, $method === 'key' ? PublicKeyLoader::load(file_get_contents($credential)) : $credential), 'login');
$check($sftp->put("$name.part", $upload, SFTP::SOURCE_LOCAL_FILE), 'put');
sleep((int) $idle);
$check($sftp->rename("$name.part", $name), 'rename');
echo implode("\n", $check($sftp->nlist('/'), 'nlist')), "\n";
$check($sftp->get($name, $download), 'get');
