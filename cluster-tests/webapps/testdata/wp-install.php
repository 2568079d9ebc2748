<?php
// php wp-install.php DIRECTORY
define('WP_INSTALLING', true);
$_SERVER['HTTP_HOST'] = 'blog.example.com';
function wp_new_blog_notification() {} // sends no mail

require $argv[1] . '/wp-load.php';
require ABSPATH . 'wp-admin/includes/upgrade.php';
wp_install('Blog', 'editor', 'editor@example.com', false, '', 'only for this test');
