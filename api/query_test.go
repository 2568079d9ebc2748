package api

import (
	"fmt"
	"testing"
)

// Values returns what EncodeRows has encoded.
func TestEncodeRows(t *testing.T) {
	rows := [][]any{{nil, int64(9223372036854775807), 1.5, "a<b", []byte{0, 255}, []byte{}}, {int64(-1)}}
	text, err := EncodeRows(rows)
	if err != nil {
		t.Fatal(err)
	}
	decoded, err := QueryAnswer{Rows: text}.Values()
	if got, want := fmt.Sprint(decoded), "[[<nil> 9223372036854775807 1.5 a<b [0 255] []] [-1]]"; err != nil || got != want {
		t.Errorf("%s became %s, %v, want %s", text, got, err, want)
	}
	if text, err := EncodeRows(nil); err != nil || string(text) != "[]" {
		t.Errorf("no rows are %s, %v", text, err)
	}
}
