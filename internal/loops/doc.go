// Package loops has the parts of long-running loops: pauses that end with a context, backoff, shared ticks, wake-ups,
// a throttle for repeated messages, and a counter that tells an idle loop from a stuck one.
//
// Pure packages may import it, but not the names that wait or read the clock. arch_test.go lists those.
package loops
