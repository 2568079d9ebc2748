package device

import (
	"errors"
	"sync"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// linkWatch watches an interface until it is deleted.
type linkWatch struct {
	link    *systemLink
	done    chan struct{}
	running sync.WaitGroup
}

// watchLink starts to watch an interface. It calls fail at most once, when the interface is
// deleted or cannot be watched any more.
func watchLink(l *systemLink, fail func(error)) (*linkWatch, error) {
	w := &linkWatch{link: l, done: make(chan struct{})}
	updates, err := w.subscribe()
	if err != nil {
		return nil, err
	}
	w.running.Go(func() { w.run(updates, fail) })
	return w, nil
}

func (w *linkWatch) subscribe() (<-chan netlink.LinkUpdate, error) {
	updates := make(chan netlink.LinkUpdate)
	if err := netlink.LinkSubscribe(updates, w.done); err != nil {
		return nil, w.link.wrapError("cannot watch the interface for changes", err)
	}
	return updates, nil
}

func (w *linkWatch) run(updates <-chan netlink.LinkUpdate, fail func(error)) {
	index := w.link.link.Attrs().Index
	for {
		_, err := netlink.LinkByIndex(index)
		deleted := errors.As(err, new(netlink.LinkNotFoundError)) // it may be gone since before the subscription
		if deleted {
			fail(deletedError(w.link.name))
		}
		for u := range updates { // until stop, or until the library gives up
			if !deleted && u.Header.Type == unix.RTM_DELLINK && int(u.Index) == index {
				deleted = true
				fail(deletedError(w.link.name))
			}
		}
		select {
		case <-w.done:
			return
		default:
		}
		if deleted {
			return
		}
		// The library gives up if there are more changes to interfaces than the kernel's
		// buffer holds. Subscribe again then.
		if updates, err = w.subscribe(); err != nil {
			fail(err)
			return
		}
	}
}

func (w *linkWatch) stop() {
	close(w.done)
	w.running.Wait()
}
