package membership

import (
	"reflect"

	"github.com/hashicorp/memberlist"
)

// keepQueueFilled keeps memberlist from losing updates. Its queue numbers the messages, and starts again at 1
// whenever it is empty for a moment. A new message then replaces an unsent one with the same number and
// length, as the updates of similar POPs have. The other nodes learn of that change up to 15 s late.
//
// The queue is not exported. Delete this file when TestSimultaneousTagsAreAllSent passes without it:
// see github.com/hashicorp/memberlist/pull/263.
func keepQueueFilled(m *memberlist.Memberlist) {
	field := reflect.ValueOf(m).Elem().FieldByName("broadcasts")
	if field.IsValid() && field.Type() == reflect.TypeFor[*memberlist.TransmitLimitedQueue]() {
		(*memberlist.TransmitLimitedQueue)(field.UnsafePointer()).QueueBroadcast(make(filler, maxSentPacket+1))
	}
}

// filler is a message that stays in the queue, because it is too long for any packet.
type filler []byte

func (f filler) Message() []byte                     { return f }
func (filler) Invalidates(memberlist.Broadcast) bool { return false }
func (filler) Finished()                             {}
