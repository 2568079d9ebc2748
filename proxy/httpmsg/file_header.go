package httpmsg

// This file names the headers between a directory and the POP that asks it for a client.

const (
	// FileGuarded in a request says that the POP checks its routes against the file that is served, and finds stand-ins
	// itself. Without it no route has checked NAME.html or merged slashes, so a directory serves neither.
	FileGuarded = "Edgeproxy-Guarded"
	// FileHidden in the 404 for such a request says why the name is never served.
	FileHidden = "Edgeproxy-Hidden"
)

// The headers of a directory with PHP. Only the client's POP knows the routes, and only the directory knows the files.
const (
	// FileClosed in a request has a line for each implied script that must not run for this client.
	FileClosed = "Edgeproxy-Closed"
	// FileFront in a request is the escaped path of a script that goes before /index.php as the front controller.
	FileFront = "Edgeproxy-Front"
	// FileOpened in a request is an escaped path that admits more clients than the app's top. If it exists, /index.php
	// must not run for a missing file. The allowlist and the password that the top .htaccess has for the whole site do not apply there.
	FileOpened = "Edgeproxy-Opened"
	// FileRestricted in a request says that a password or an allowlist keeps strangers away. It is AnyFile or NoFile, or
	// has a line for each implied file of which that is true. It is left out for NoFile within a process.
	FileRestricted = "Edgeproxy-Restricted"
	// FileNeedsGuard in a response says that an .htaccess admits only some clients, so only a restricted request may get it.
	FileNeedsGuard = "Edgeproxy-Needs-Guard"
	// FileImplied in a response names the file that was chosen although the path does not name it.
	FileImplied = "Edgeproxy-Implied"
	// FileUnsent in a response has the error of a request that php-fpm has not begun. Such a request is safe to send again.
	FileUnsent = "Edgeproxy-Unsent"
)

// The values of FileClosed, FileRestricted and FileImplied.
const (
	AnyFile         = "*"          // only in FileRestricted
	NoFile          = "none"       // only in FileRestricted
	FileIndexPage   = "index.html" // of the path's directory
	FileIndexScript = "index.php"  // of the path's directory, unless that is the top
	FileFrontScript = "/index.php" // the front controller
	FileRouteScript = "route"      // the script of FileFront, unless that is /index.php
)

// UnlessOpened is the value of FileNeedsGuard if a request with FileOpened may get the response too.
const UnlessOpened = "unless-opened"
