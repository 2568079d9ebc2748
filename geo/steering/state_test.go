package steering

import "testing"

func TestOf(t *testing.T) {
	for _, test := range []struct {
		hold []State
		want State
	}{
		{nil, Ready},
		{[]State{""}, Ready},
		{[]State{Ready, Maintenance}, Maintenance},
		{[]State{Maintenance, Stopping, Failing}, Stopping},
		{[]State{Starting, Silent}, Silent},
		{[]State{"of a later version"}, Failing},
	} {
		if got := Of(test.hold...); got != test.want {
			t.Errorf("%v: %s, want %s", test.hold, got, test.want)
		}
	}
}
