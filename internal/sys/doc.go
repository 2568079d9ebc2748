// Package sys has the system calls that packages net and os lack: socket options, reads and writes past the scheduler,
// and copies of descriptors. It also recognizes a socket of this process, a seccomp filter, and the
// errors of a machine that has run out of a resource.
package sys
