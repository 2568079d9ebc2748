package sleepers

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/questions"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/wake"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// The asking POP has two connections to the backend in these tests, as each testPOP has.

func TestInvalidUsageStopsNoBackendInUse(t *testing.T) {
	usage := func(opened, connections int64) string {
		return fmt.Sprintf(`{"opened":%d,"connections":%d,"asleep_ms":%d}`, opened, connections, int64(math.MaxInt64))
	}
	for name, answer := range map[string]string{
		"no entry":                     `[]`,
		"null":                         `null`,
		"too many entries":             "[" + usage(0, 0) + "," + usage(0, 0) + "]",
		"no list":                      usage(0, 0),
		"a text for a number":          `[{"connections":"none"}]`,
		"a number beyond 64 bits":      `[{"connections":1e40}]`,
		"a negative counter":           "[" + usage(-1, 0) + "]",
		"connections that cancel ours": "[" + usage(0, -2) + "]",
		"the lowest number":            "[" + usage(math.MinInt64, math.MinInt64) + "]",
		"connections that overflow":    "[" + usage(math.MaxInt64, math.MaxInt64) + "]",
	} {
		for question, state := range map[wake.Question]string{wake.MaySleep: "", wake.MayStop: mesh.Asleep} {
			synctest.Test(t, func(t *testing.T) {
				s, _, peer := startSleepers(t, state)
				questions.Add(peer.exchange, "usage", "usage", func(context.Context, string, []string) (json.RawMessage, error) {
					return json.RawMessage(answer), nil
				})
				if step := ask(t, s, question); step != "" {
					t.Errorf("%s: the agent that is %s gets the step %s", name, question, step)
				}
			})
		}
	}
}

func TestInvalidDemandsAreIgnoredAndStopNoBackendInUse(t *testing.T) {
	for name, c := range map[string]struct {
		texts  []string
		starts bool
	}{
		"valid":                    {[]string{"1  "}, true},
		"the highest number twice": {[]string{"2147483647  ", "2147483647  "}, true},
		"negative beside valid":    {[]string{"1  ", "-1  "}, true},
		"negative":                 {[]string{"-5  "}, false},
		"zero":                     {[]string{"0  "}, false},
		"huge":                     {[]string{"9223372036854775807  ", "99999999999999999999  "}, false},
		"empty":                    {[]string{""}, false},
		"incomplete":               {[]string{"1", "1 eu"}, false},
		"no number":                {[]string{"many  ", "\x00\xff  "}, false},
		"unknown region and ID":    {[]string{"1 nowhere ", "1  no such backend"}, false},
	} {
		report := reports.Report{POP: "us", Seq: 1, Notes: reports.Notes{}}
		for _, text := range c.texts {
			report.Notes["wake"] = append(report.Notes["wake"], reports.Note{App: "app", Text: text})
		}
		for question, state := range map[wake.Question]string{wake.MaySleep: "", wake.MayStop: mesh.Asleep, wake.MustStart: mesh.Asleep} {
			synctest.Test(t, func(t *testing.T) {
				s, self, _ := startSleepers(t, state)
				report.At = time.Now()
				self.router.Learn(report, report.At)
				var want wake.Step
				if c.starts && question != wake.MaySleep {
					want = wake.Start
				}
				if step := ask(t, s, question); step != want {
					t.Errorf("%s: the agent that is %s gets the step %q, want %q", name, question, step, want)
				}
			})
		}
	}
}
