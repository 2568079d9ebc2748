package route_test

import (
	"reflect"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// needNoTable are the methods that programs can call on a zero Router of 0.9.
const needNoTable = `AllowBursts AskPOPs AssumeWorked AwaitsOlder Crowds Down EjectedUntil EndsEarly Forget Judge LastConnect
	Lasts LimitLoops Lives Load Lopsided MayBeHollow NewLoops PeerNotes PossibleLoop Readmit Reported Retire ReturnIfCrowded
	SetBroken SetHollow SetLargeMesh SetNotes SetRoundTrips SetSpeaksTLS Spare Streaks Streams Strict Suspects Unanswered
	WatchOverloads WhenOpened WhyHangsUp`

func TestZeroRouterDoesNotPanic(t *testing.T) {
	new(route.Router).BeginProbe("a")(true)
	for name := range strings.FieldsSeq(needNoTable) {
		t.Run(name, func(*testing.T) {
			method := reflect.ValueOf(new(route.Router)).MethodByName(name)
			var args []reflect.Value
			for in := range method.Type().Ins() {
				switch in.Kind() {
				case reflect.Pointer:
					args = append(args, reflect.New(in.Elem()))
				case reflect.Slice:
					args = append(args, reflect.MakeSlice(in, 1, 1))
				default:
					args = append(args, reflect.Zero(in))
				}
			}
			method.Call(args)
		})
	}
}
