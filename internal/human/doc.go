// Package human reads what people type or save, and formats what they read: text files, secrets, durations, times,
// short lists, and the name that a person probably meant. It has no clock and does no I/O.
package human
