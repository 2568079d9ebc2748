//go:build slow

package lifecycle

import (
	"os"
	"path/filepath"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// frontScript prints the text that clients expect from a GET to the web site.
const frontScript = `<?php echo 'website:  by ', $_SERVER['REQUEST_SCHEME'];`

// servePHP gives the web site a PHP app beside each of its apps. From then on, every second GET runs a script.
func servePHP(d *deployment) {
	d.beginChange(onlyWebsite, "PHP")
	d.run("route", "set", "website", "/blog", "--to", "blog")
	for _, p := range d.pops[1:] {
		dir, socket := filepath.Join(p.fileRoot, "blog"), filepath.Join(p.fileRoot, "fpm")
		if err := os.Mkdir(dir, 0o755); err != nil {
			d.t.Fatal(err)
		}
		harness.Overwrite(d.t, dir+"/index.php", []byte(frontScript))
		harness.StartFPM(d.t, "unix", socket)
		d.addDirectory(p, "blog", dir, "--php", "unix:"+socket)
	}
	d.waitForRows()
	d.waitUntilSettled()
	d.directoryPath.Store(new("/blog/hello/"))
	d.end()
}
