// Package tables reads and writes the routing tables of a POP.
//
// A Loader makes a new snapshot whenever they change (loader.go). The functions in backend.go and options.go write the rows of
// a backend and the options of any row, in the caller's transaction. The caller checks who may do so.
package tables
