<?php
// Uploads or downloads one file with phpseclib 3, for rows.py.

require 'phpseclib3/autoload.php';

use phpseclib3\Net\SFTP;

[, $action, $host, $port, $user, $password, $local, $remote] = $argv;
$sftp = new SFTP($host, (int) $port);
$sftp->login($user, $password) || throw new RuntimeException('login failed');

$succeeded = $action === 'upload' ? $sftp->put($remote, $local, SFTP::SOURCE_LOCAL_FILE) : $sftp->get($remote, $local);
$succeeded || throw new RuntimeException("$action failed: " . $sftp->getLastSFTPError());
