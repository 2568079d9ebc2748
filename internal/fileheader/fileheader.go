// Package fileheader names the headers between a directory and the POP that asks it for a client.
package fileheader

const (
	// Guarded in a request says that the POP checks its routes against the file that is served, and finds stand-ins
	// itself. Without it a directory answers as in 0.4, whose routes know neither NAME.html nor merged slashes.
	Guarded = "Edgeproxy-Guarded"
	// Hidden in the 404 for such a request says why the name is never served.
	Hidden = "Edgeproxy-Hidden"
)
