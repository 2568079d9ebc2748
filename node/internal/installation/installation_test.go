package installation

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/config"
)

func TestNameOfAnEphemeralPOP(t *testing.T) {
	cfg := &config.Config{DBPath: t.TempDir() + "/routing.db"}
	start := func() string {
		i, err := Open(cfg, time.Now())
		if err == nil {
			err = i.Save(i.Life)
		}
		if err != nil {
			t.Fatal(err)
		}
		return i.Node
	}
	for _, step := range []struct {
		configured string
		ephemeral  bool
		want       string
	}{
		{"edge", true, "^edge-[0-9a-f]{8}$"},
		{strings.Repeat("x", 63), true, "^x{54}-[0-9a-f]{8}$"},
		{"edge", false, "^edge$"},
		{"edge", true, "^edge$"},
		{"", false, "^edge$"}, // the name stays when the setting goes
	} {
		cfg.NodeID, cfg.Ephemeral = step.configured, step.ephemeral
		if first, second := start(), start(); first != second || !regexp.MustCompile(step.want).MatchString(first) {
			t.Errorf("%+v: the POP is called %s, and %s after a restart", step, first, second)
		}
	}
}
