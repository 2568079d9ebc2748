package requestlog_test

import (
	"encoding/json"
	"net/url"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
)

// TestReleasedFilesGiveTheSameAnswers searches the files of released POPs. The clock is that of the release's own
// answer, so the files never expire.
func TestReleasedFilesGiveTheSameAnswers(t *testing.T) {
	for kind, query := range map[string]url.Values{
		"requests": {"failed": {"true"}},
		"traffic":  {"by": {"day"}, "app": {"shop"}},
	} {
		files, err := filepath.Glob("../../cluster-tests/testdata/released/*/" + kind + ".bin")
		if err != nil || len(files) == 0 {
			t.Fatalf("no release has %s.bin: %v", kind, err)
		}
		for _, file := range files {
			t.Run(filepath.Base(filepath.Dir(file))+"/"+kind, func(t *testing.T) {
				l := requestlog.NewLog()
				if kind == "requests" {
					l.Configure(file, threeDays)
				} else {
					l.Month.SetFile(file)
				}
				expectAnswer(t, l, query, strings.TrimSuffix(file, ".bin")+".json")
			})
		}
	}
}

// expectAnswer checks that a search finds the requests and sums of the answer in a file.
func expectAnswer(t *testing.T, l *requestlog.Log, query url.Values, file string) {
	t.Helper()
	body, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	var want requestlog.Result
	if err := json.Unmarshal(body, &want); err != nil || want.Total == 0 {
		t.Fatalf("%s has no requests: %v", file, err)
	}
	q, err := requestlog.ParseQuery(query, want.To)
	if err != nil {
		t.Fatal(err)
	}
	part, err := l.Search(t.Context(), want.POPs[0].POP, q)
	if err != nil {
		t.Fatal(err)
	}
	got := requestlog.Merge(q, []requestlog.Result{part})
	if got.Total != want.Total || !reflect.DeepEqual(got.Requests, want.Requests) || !reflect.DeepEqual(got.Sums, want.Sums) {
		t.Errorf("got\n%+v\nwant\n%+v", got, want)
	}
}
