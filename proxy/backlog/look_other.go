//go:build !linux

package backlog

func (listener) look() (_ listenQueue, isSeen bool) { return listenQueue{}, false }
