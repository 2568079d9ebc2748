<?php
define('DB_NAME', 'blog');
define('DB_USER', 'root');
define('DB_PASSWORD', '');
define('DB_HOST', 'localhost:' . __DIR__ . '/../mariadb.sock');
$table_prefix = 'wp_';

define('WP_HOME', 'https://blog.example.com');
define('WP_SITEURL', WP_HOME);
define('FORCE_SSL_ADMIN', true);

// The proxy setting.
if (($_SERVER['HTTP_X_FORWARDED_PROTO'] ?? '') === 'https') {
    $_SERVER['HTTPS'] = 'on';
}

// WordPress itself connects to no other server.
define('DISABLE_WP_CRON', true);
$GLOBALS['wp_filter']['pre_http_request'][10][] = ['function' => fn() => new WP_Error('offline', 'offline'), 'accepted_args' => 0];

require_once ABSPATH . 'wp-settings.php';
