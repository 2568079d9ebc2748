package expose

import (
	"net"
	"strings"
	"testing"
)

// listenAtBoth listens at the same port of 127.0.0.1 and ::1.
func listenAtBoth(t *testing.T) (v4, v6 net.Listener, port string) {
	for {
		v6, err := net.Listen("tcp", "[::1]:0")
		if err != nil {
			t.Skip("needs ::1: ", err)
		}
		t.Cleanup(func() { v6.Close() })
		port := strings.TrimPrefix(v6.Addr().String(), "[::1]")
		if v4, err := net.Listen("tcp", "127.0.0.1"+port); err == nil {
			return v4, v6, port
		}
	}
}

func TestAppAtIPv6IsNamedButNotPublished(t *testing.T) {
	v4, v6, port := listenAtBoth(t)
	expectAdvice := func(source, want string) {
		t.Helper()
		var r Request
		if err := r.Parse(source); err != nil {
			t.Fatal(err)
		}
		r.InspectPort()
		plan, err := NewPlan(r, Rows{})
		if err != nil {
			t.Fatal(err)
		}
		if _, got, _ := strings.Cut(strings.Join(plan.Warnings, ""), "--addr "); strings.Trim(got, `'"`) != want {
			t.Errorf("%s: warnings %q, want the address %q", source, plan.Warnings, want)
		}
		if strings.Contains(string(plan.File), "::1") != strings.Contains(source, "::1") {
			t.Errorf("%s: the plan is %s", source, plan.File)
		}
	}
	expectAdvice(port, "")
	v4.Close()
	expectAdvice(port[1:], "[::1]"+port)
	expectAdvice("http://localhost"+port+"/", "[::1]"+port)
	expectAdvice("https://localhost"+port, "https://[::1]"+port)
	expectAdvice("[::1]"+port, "")
	v6.Close()
	expectAdvice(port, "")
}
