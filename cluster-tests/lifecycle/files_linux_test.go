//go:build slow

package lifecycle

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// serveDirectories gives the web site a directory beside each of its apps. From then on, every second GET asks for a file.
func serveDirectories(d *deployment) {
	d.beginChange(onlyWebsite, "directories")
	d.run("route", "set", "website", "/static", "--to", "static", "--strip")
	for _, p := range d.pops[1:] {
		d.addDirectory(p, "static", d.releaseFiles(p, 1))
	}
	d.waitForRows()
	d.waitUntilSettled()
	d.directoryPath.Store(new("/static/1.txt"))
	d.end()
}

// addDirectory adds a directory of a POP as a backend of app, which must be in siteOfTarget.
func (d *deployment) addDirectory(p *pop, app, dir string, flags ...string) {
	id := app + "-" + p.name
	p.backends = append(p.backends, id)
	d.run(append([]string{"backend", "add", id, "--app", app, "--pop", p.name, "--files", dir}, flags...)...)
}

// releaseFiles links a POP's directory to a release, which also has the files of the earlier ones.
// Each file has the text that clients expect from a GET to the web site.
func (d *deployment) releaseFiles(p *pop, release int) (link string) {
	dir, link := filepath.Join(p.fileRoot, fmt.Sprint(release)), filepath.Join(p.fileRoot, "current")
	if err := os.Mkdir(dir, 0o755); err != nil {
		d.t.Fatal(err)
	}
	for i := range release {
		harness.Overwrite(d.t, fmt.Sprintf("%s/%d.txt", dir, i+1), []byte("website:  by https"+strings.Repeat("\n", 50_000)))
	}
	if err := os.Symlink(dir, link+".new"); err != nil {
		d.t.Fatal(err)
	}
	harness.Rename(d.t, link+".new", link)
	return link
}

// deployFiles releases one copy after the other. Clients ask for the new file as soon as one copy has it.
func deployFiles(d *deployment) {
	for _, p := range d.pops[1:] {
		d.beginChange(onlyWebsite, "files deployed at", p.name)
		d.releaseFiles(p, 2)
		d.directoryPath.Store(new("/static/2.txt"))
		d.end()
	}
}

// upgradeWithStandIn upgrades each POP while clients ask for a file that no copy has.
func upgradeWithStandIn(d *deployment) {
	setStandIn := func(page string) {
		d.beginChange(onlyWebsite, "stand-in", page)
		d.run("route", "set", "website", "/static", "--if-missing", page)
		d.waitForRows()
		d.end()
	}
	setStandIn("/1.txt")
	file := d.directoryPath.Swap(new("/static/gone.txt"))
	upgradeEach(d)
	d.beginChange(onlyWebsite, "no file is missing")
	d.directoryPath.Store(file)
	d.end()
	setStandIn("")
}

// loseDirectory takes one copy away until all POPs say why it is down.
func loseDirectory(d *deployment) {
	p := d.pops[1]
	d.beginChange(onlyWebsite, "directory lost at", p.name)
	harness.Rename(d.t, p.fileRoot+"/2", p.fileRoot+"/away")
	d.waitForWarning("does not exist")
	harness.Rename(d.t, p.fileRoot+"/away", p.fileRoot+"/2")
	d.waitUntilSettled()
	d.end()
}
