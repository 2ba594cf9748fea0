<?php
foreach (['HOST', 'NAME', 'USER', 'PASSWORD'] as $setting) {
    define("DB_$setting", getenv("WORDPRESS_DB_$setting"));
}
define('WP_HTTP_BLOCK_EXTERNAL', true); // The test hosts have no internet access.
if (($_SERVER['HTTP_X_FORWARDED_PROTO'] ?? '') === 'https') {
    $_SERVER['HTTPS'] = 'on';
}
$table_prefix = 'wp_';
require_once ABSPATH . 'wp-settings.php';
