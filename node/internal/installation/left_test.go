package installation

import (
	"os"
	"strings"
	"testing"
)

func TestPOPThatLeftStaysOutAfterReboot(t *testing.T) {
	defer func(path string) { bootID = path }(bootID)
	bootID = t.TempDir() + "/boot_id"
	db := t.TempDir() + "/routing.db"
	for i, step := range []struct {
		boot            string
		leaves, refused bool
	}{{"1", true, false}, {"1", false, false}, {"2", true, false}, {"3", false, true}, {"3", false, true}} {
		if err := os.WriteFile(bootID, []byte(step.boot), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := CheckLeft(db); (err != nil) != step.refused || err != nil && !strings.Contains(err.Error(), db+".left") {
			t.Errorf("start %d: %v", i, err)
		}
		if step.leaves && MarkLeft(db) != nil {
			t.Fatal("cannot write the file")
		}
	}
}
