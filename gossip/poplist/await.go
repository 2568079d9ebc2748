package poplist

import (
	"context"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// AnswerTime is the time that a new process gives the other POPs to answer, before it acts on their silence.
const AnswerTime = 3 * time.Second

const rosterPollInterval = 10 * time.Millisecond

// AwaitRoster returns the first list without LacksRoster, or the latest one when ctx ends.
func AwaitRoster(ctx context.Context, source Source) *List {
	list := source.POPs()
	for list.LacksRoster && loops.Sleep(ctx, rosterPollInterval) {
		list = source.POPs()
	}
	return list
}
