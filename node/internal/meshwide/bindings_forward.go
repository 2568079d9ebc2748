package meshwide

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

// entriesPerDatagram keeps a message to the successor small enough, even with the longest names.
const entriesPerDatagram = 20

// ForwardKeys replaces KeySharer.Run in a process that is upgraded. It sends each change of the table at once, for the
// successor's Table.Adopt. stop sends the last ones, and may be called twice.
func ForwardKeys(table *affinity.Table, send func(body []byte) error) (stop func()) {
	flush := func() {
		for news := table.TakeNews(); len(news) > 0; news = table.TakeNews() {
			for some := range slices.Chunk(news, entriesPerDatagram) {
				if err := send(affinity.Encode(some, time.Now())); err != nil {
					return // no process reads, so each further message would wait as long
				}
			}
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var sender sync.WaitGroup
	sender.Go(func() {
		for {
			select {
			case <-table.HasNews():
				flush()
			case <-ctx.Done():
				return
			}
		}
	})
	return func() { cancel(); sender.Wait(); flush() }
}
