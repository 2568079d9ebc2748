package mmdb

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/maxmind/mmdbwriter"
)

// publish serves a country file as its publisher does, with the checksum of summed. It returns the server's URL.
func publish(t *testing.T, file, summed []byte) string {
	mux := http.NewServeMux()
	mux.Handle("/latest/user-country.mmdb", http.RedirectHandler("/asset", http.StatusFound))
	mux.HandleFunc("/asset", func(w http.ResponseWriter, _ *http.Request) { w.Write(file) })
	mux.HandleFunc("/checksum/user-country.mmdb.sha256", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, "%x  user-country.mmdb\n", sha256.Sum256(summed))
	})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return server.URL
}

// copyOfSource returns a directory with the files of the project that git tracks.
func copyOfSource(t *testing.T) string {
	dir := t.TempDir()
	cmd := exec.Command("bash", "-c", `set -o pipefail; git ls-files -z | xargs -0 cp --parents -t "$0"`, dir)
	cmd.Dir = "../.."
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("cannot copy the source: %v\n%s", err, out)
	}
	return dir
}

// overlayOfRealFile returns a file for the go command's -overlay, by which builds embed the real country file in the place of path.
// They can then use the build cache.
func overlayOfRealFile(t *testing.T, path string) string {
	return file(t, fmt.Appendf(nil, `{"Replace": {%q: %q}}`, path, file(t, embedded)))
}

func TestScriptRenewsTheCountryFile(t *testing.T) {
	needs.Slow(t)
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip("the script needs curl")
	}
	const countries, licenses = "geo/mmdb/country.mmdb", "cmd/edgeproxy/internal/licenses/all.txt"
	root := copyOfSource(t)
	read := func(name string) []byte {
		data, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	goFlags := os.Getenv("GOFLAGS") + " -overlay=" + overlayOfRealFile(t, filepath.Join(root, countries))
	update := func(url string) (string, error) {
		cmd := exec.Command(filepath.Join(root, "geo/update_country_file.sh"), url)
		cmd.Env = append(os.Environ(), "no_proxy=127.0.0.1", "GOFLAGS="+goFlags)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	withEurope := func(network string) []byte {
		return build(t, mmdbwriter.Options{}, networks{"128.0.0.0/1": flat("US"), network: flat("DE")})
	}
	old, near, far, page := withEurope("64.0.0.0/8"), withEurope("64.0.0.0/5"), withEurope("64.0.0.0/4"), []byte("<html>")
	if err := os.WriteFile(filepath.Join(root, countries), old, 0o644); err != nil {
		t.Fatal(err)
	}
	oldNotice := read("NOTICE")

	for reason, url := range map[string]string{
		"cannot download":                     publish(t, near, near) + "/moved",
		"does not have the published SHA-256": publish(t, near, old),
		"the file is a web page":              publish(t, page, page),
		"changes the region of 5.9 %":         publish(t, far, far),
	} {
		if out, err := update(url); err == nil || !strings.Contains(out, reason) {
			t.Errorf("want the failure %q, got %v:\n%s", reason, err, out)
		}
		if !bytes.Equal(read(countries), old) || !bytes.Equal(read("NOTICE"), oldNotice) {
			t.Fatalf("the failure %q has changed files", reason)
		}
	}

	if out, err := update(publish(t, near, near)); err != nil || !bytes.Equal(read(countries), near) {
		t.Fatalf("the file is not replaced: %v\n%s", err, out)
	}
	for _, name := range []string{"NOTICE", licenses} {
		text := string(read(name))
		if !strings.Contains(text, fmt.Sprintf("%x", sha256.Sum256(near))) || strings.Contains(text, "WHOIS") {
			t.Errorf("%s does not describe the new file", name)
		}
	}
	_, otherEntries, _ := bytes.Cut(oldNotice, []byte("\ngeo/countries.csv\n"))
	if notice := read("NOTICE"); !bytes.HasSuffix(notice, otherEntries) || bytes.Count(notice, []byte("\n")) > bytes.Count(oldNotice, []byte("\n")) {
		t.Errorf("more than one entry of NOTICE has changed:\n%s", notice)
	}
	if out, err := update(publish(t, near, near)); err != nil || !strings.Contains(out, "is up to date") {
		t.Errorf("a second run gives %v:\n%s", err, out)
	}
}
