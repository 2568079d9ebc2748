package fileserver

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/disk"
	"github.com/edgeproxy/edgeproxy/node/internal/files/htaccess"
)

func TestHtaccessIsParsedOnce(t *testing.T) {
	name := t.TempDir() + "/.htaccess"
	var parsed parsedFiles
	write := func(text string) {
		if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	read := func() *htaccess.File {
		found, err := locate(nil, name)
		if err != nil {
			t.Error(err)
			return nil
		}
		defer found.Close()
		file, _ := parsed.read(found) // nil after an error
		return file
	}
	synctest.Test(t, func(t *testing.T) { // its clock begins before the file's time
		write("Require all denied")
		var files [8]*htaccess.File
		var readers sync.WaitGroup
		for i := range files {
			readers.Go(func() { files[i] = read() })
		}
		readers.Wait()
		for _, file := range files {
			if file == nil || file != files[0] || len(parsed.byVersion) > 0 {
				t.Fatalf("a young file gives %v, and %d settled versions", files, len(parsed.byVersion))
			}
		}
		write("Require valid-user") // the size stays, and the time may
		changed := read()
		if !changed.NeedsGuard() {
			t.Fatal("a changed text was not parsed")
		}

		var stat syscall.Stat_t
		if err := syscall.Stat(name, &stat); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Until(time.Unix(0, versionOf(&stat).changed)) + settleTime)
		if read() != changed {
			t.Error("the file was parsed again when it had settled")
		}
		clear(parsed.byText)
		if read() != changed {
			t.Error("a settled file was read again")
		}
		if write("Deny from all"); read().NeedsGuard() {
			t.Error("a change of a settled file was not parsed")
		}
	})
}

func TestPatternsCountAgainstTheLimitOfParsedFiles(t *testing.T) {
	var parsed parsedFiles
	for i := range 120 {
		parsed.parserOf(fmt.Appendf(nil, "<FilesMatch %d%s>\n</FilesMatch>", i, strings.Repeat("a{500}", 3)))()
		held := 0
		for _, parse := range parsed.byText {
			held += parse().Size()
		}
		if held > maxParsed {
			t.Fatalf("%d files hold %d bytes", len(parsed.byText), held)
		}
	}
	if len(parsed.byText) > 100 {
		t.Errorf("%d files of 500 KB are kept", len(parsed.byText))
	}
}

func TestNewIgnoredFileEvictsOneThatIsNotNamed(t *testing.T) {
	f := &NewMemory().ignored
	f.set("site", "named", 1)
	f.named["site"] = []string{"named"}
	for i := range 20 * maxIgnored {
		name := fmt.Sprint(i)
		f.set("site", name, 2)
		if lines := f.lines["site"]; lines[name] != 2 || lines["named"] != 1 || len(lines) != min(i+2, maxIgnored) {
			t.Fatalf("file %d has the line %d, the named one %d, and %d are kept", i, lines[name], lines["named"], len(lines))
		}
	}
}

func TestVerdictsAreRememberedWithinALimit(t *testing.T) {
	var parsed parsedFiles
	open := pathRules{}.with(TopHtaccess, htaccess.Parse(""))
	for i := range maxVerdicts + 1 {
		parsed.verdictOf(open, lookup{base: fmt.Sprint(i)})
	}
	if len(parsed.verdicts) > maxVerdicts {
		t.Errorf("%d verdicts are kept", len(parsed.verdicts))
	}
	parsed.verdicts[lookup{}] = knownVerdict{verdict{guardReason: "remembered"}, open}
	if got := parsed.verdictOf(open, lookup{}); got.guardReason != "remembered" {
		t.Errorf("with the same file, the verdict is %+v", got)
	}
	if got := parsed.verdictOf(pathRules{}.with(TopHtaccess, htaccess.Parse("Require all denied")), lookup{}); got.err == nil {
		t.Errorf("with another file, the verdict is %+v", got)
	}
}

func TestHtaccessThatIsTheDatabaseIsNotOpened(t *testing.T) {
	dir := t.TempDir()
	if err := errors.Join(os.WriteFile(dir+"/routing.db", nil, 0o600), os.Link(dir+"/routing.db", dir+"/.htaccess")); err != nil {
		t.Fatal(err)
	}
	defer disk.ClaimDatabase(dir + "/routing.db").Release()
	found, err := locate(nil, dir+"/.htaccess") // macOS refuses it here
	if err == nil {
		defer found.Close()
		_, err = new(parsedFiles).read(found)
	}
	if !errors.Is(err, errPrivate) {
		t.Errorf("the error is %v", err)
	}
}
