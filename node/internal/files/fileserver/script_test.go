package fileserver_test

import (
	"net/http/httptest"
	"testing"
)

func TestLinkRunsOnlyAPHPFile(t *testing.T) {
	d := site(tree(t, "srv/site/app.php", "srv/site/upload.jpg", "srv/site/app.php.bak", "srv/site/view.phtml",
		"srv/site/link.php -> app.php", "srv/site/image.php -> upload.jpg",
		"srv/site/backup.php -> app.php.bak", "srv/site/view.php -> view.phtml"))
	d.PHP = true
	for path, want := range map[string]bool{"/app.php": true, "/link.php": true, "/image.php": false, "/backup.php": false, "/view.php": false} {
		script, res := d.ScriptOrFile(httptest.NewRequest("GET", path, nil))
		if res != nil {
			res.Body.Close()
		}
		if runs := script != nil; runs != want {
			t.Errorf("%s runs: %t, want %t", path, runs, want)
		}
	}
}
