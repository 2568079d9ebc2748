// Package wire reads what a peer has sent, which may be malformed: varints, and data of an announced length.
package wire
