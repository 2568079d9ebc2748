//go:build linux

package main

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// This file has the helper of the measure outliers: a site's two backends, and its visitors.

const (
	patienceWindows = 5 // after which a visitor gives up: 15 s
	calmWindows     = 4 // in which both backends work before the fault, so that the first health checks have passed: 12 s
	siteVisitors    = 20
	manyPaths       = 300
)

// Requests per second, at both proxies together.
const (
	busyRate    = 4
	quietRate   = 1.0 / 3
	crawlerRate = 8
	exportRate  = 1.0 / 5
	loadedRate  = 0.7 * 2 * rushCapacity
	rushRate    = 1.25 * 2 * rushCapacity
)

func faultTime(window time.Duration) time.Duration  { return 40 * window / 3 } // 40 s by default
func exportTime(window time.Duration) time.Duration { return 7 * window / 3 }  // 7 s by default

// faultJobTime returns the longest time from the first visit of a job to the end of its last one.
func faultJobTime(window time.Duration) time.Duration {
	return (calmWindows+patienceWindows)*window + faultTime(window)
}

type sitePage struct{ method, path string }

var (
	rootPage    = sitePage{"GET", "/"}
	aboutPage   = sitePage{"GET", "/about"}
	cartPage    = sitePage{"POST", "/cart"} // no proxy may repeat it
	exportPage  = sitePage{"GET", "/export"}
	crawledPage = sitePage{"GET", "/products/999"} // fails at both backends
	sitePages   = []sitePage{rootPage, {"GET", "/products/1"}, aboutPage, {"GET", "/products/2"}, cartPage}
)

func (s scope) includes(page sitePage) bool {
	switch s {
	case allButRoot:
		return page != rootPage
	case onlyWrites:
		return page == cartPage
	case oneRoute:
		return page == aboutPage
	default:
		return s == allRequests
	}
}

// faultJob is given to the helper twice. Without Proxies, it starts the backends. With them, it makes the visits.
type faultJob struct {
	situation
	Seed     uint64
	Window   time.Duration
	Backends []string
	Proxies  []string
}

type faultResult struct {
	Visits                   int64
	Failed, FailedWrites     int64
	Repeated, RepeatedWrites int64
	Err                      string // why nothing was measured
}

func (res faultResult) String() string {
	return fmt.Sprintf("%d of %d visits failed (%d POSTs), %d requests sent twice", res.Failed, res.Visits, res.FailedWrites, res.Repeated)
}

// faultySite is the state of the helper.
type faultySite struct {
	isBroken   atomic.Bool
	lastNumber atomic.Int64 // of a visit
	seen       sync.Map     // the numbers of the visits that a backend has got

	mu     sync.Mutex
	result faultResult
}

func (site *faultySite) do(job faultJob) faultResult {
	step := site.visitAll
	if job.Proxies == nil {
		step = site.startBackends
	}
	if err := step(job); err != nil {
		return faultResult{Err: err.Error()}
	}
	site.mu.Lock()
	defer site.mu.Unlock()
	return site.result
}

func (site *faultySite) startBackends(job faultJob) error {
	for i, addr := range job.Backends {
		ln, err := net.Listen("tcp", addr)
		if err != nil {
			return err
		}
		go http.Serve(ln, &siteBackend{site: site, job: job, index: i, workers: make(chan struct{}, appWorkers)})
	}
	return nil
}

func (site *faultySite) countArrival(page sitePage, number string) {
	if _, isRepeat := site.seen.LoadOrStore(number, true); !isRepeat {
		return
	}
	site.mu.Lock()
	defer site.mu.Unlock()
	site.result.Repeated++
	if page == cartPage {
		site.result.RepeatedWrites++
	}
}

func (site *faultySite) countVisit(page sitePage, err error) {
	site.mu.Lock()
	defer site.mu.Unlock()
	site.result.Visits++
	if err == nil {
		return
	}
	site.result.Failed++
	if page == cartPage {
		site.result.FailedWrites++
	}
}

type siteBackend struct {
	site    *faultySite
	job     faultJob
	index   int
	workers chan struct{}
}

func (b *siteBackend) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Backend", fmt.Sprint(b.index))
	page, number := sitePage{r.Method, r.URL.Path}, r.Header.Get("Visit")
	if number != "" {
		b.site.countArrival(page, number)
	}
	fails := b.index == 0 && b.site.isBroken.Load() && b.job.Fails.includes(page)
	switch {
	case fails && b.job.Hangs:
		<-r.Context().Done()
	case fails, page == crawledPage:
		w.WriteHeader(http.StatusInternalServerError)
	case page == exportPage:
		time.Sleep(exportTime(b.job.Window))
	case b.job.IsLoaded:
		b.workers <- struct{}{}
		if number != "" { // a health check waits for a worker too, but is no work
			time.Sleep(rushWorkTime)
		}
		<-b.workers
	}
}

func (site *faultySite) visitAll(job faultJob) error {
	if err := job.awaitProxies(); err != nil {
		return err
	}
	var visits sync.WaitGroup
	calm := calmWindows * job.Window
	for _, v := range job.plan() {
		visits.Go(func() {
			time.Sleep(calm + v.at)
			if v.at >= 0 {
				site.isBroken.Store(true)
			}
			_, err := job.visit(v, fmt.Sprint(site.lastNumber.Add(1)))
			if v.at >= 0 && v.page != crawledPage {
				site.countVisit(v.page, err)
			}
		})
	}
	visits.Wait()
	return nil
}

// siteVisit begins at its time, whether or not the earlier ones have ended.
type siteVisit struct {
	at      time.Duration // after the calm; negative during it
	visitor int           // even ones use the first proxy, and odd ones the second
	page    sitePage
}

// plan returns the visits of a job. They are the same for each target.
func (job faultJob) plan() []siteVisit {
	random, length := rand.New(rand.NewPCG(job.Seed, 0)), faultTime(job.Window)
	anyVisit := func(n int) (int, sitePage) { return n % siteVisitors, job.randomPage(random) }
	only := func(page sitePage) func(int) (int, sitePage) {
		return func(n int) (int, sitePage) { return siteVisitors + n%2, page }
	}
	visits := steadyVisits(-calmWindows*job.Window, 0, max(busyRate, job.rate()), anyVisit)
	visits = append(visits, steadyVisits(0, length, job.rate(), anyVisit)...)
	switch {
	case job.HasCrawler:
		return append(visits, steadyVisits(0, length, crawlerRate, only(crawledPage))...)
	case job.HasExports:
		return append(visits, steadyVisits(0, length, exportRate, only(exportPage))...)
	case job.HasRush:
		return append(visits, steadyVisits(0, length/2, rushRate-loadedRate, anyVisit)...)
	}
	return visits
}

func steadyVisits(from, to time.Duration, rate float64, choose func(n int) (visitor int, page sitePage)) (visits []siteVisit) {
	pause := time.Duration(float64(time.Second) / rate)
	for n := range max(1, int((to-from)/pause)) {
		visitor, page := choose(n)
		visits = append(visits, siteVisit{from + time.Duration(n)*pause, visitor, page})
	}
	return visits
}

func (s situation) rate() float64 {
	switch {
	case s.IsQuiet:
		return quietRate
	case s.IsLoaded:
		return loadedRate
	}
	return busyRate
}

func (s situation) randomPage(random *rand.Rand) sitePage {
	page, n := sitePages[random.IntN(len(sitePages))], random.IntN(manyPaths)
	if s.HasManyPaths && page != rootPage && page != cartPage {
		page.path = fmt.Sprintf("/page-%c%c", 'a'+n/26, 'a'+n%26) // edgeproxy takes paths that differ in digits for one kind
	}
	return page
}

// awaitProxies waits until each proxy has served each page from its own backend.
func (job faultJob) awaitProxies() error {
	limit := time.Now().Add(trialLaunchLimit)
	for n := range len(job.Proxies) * len(sitePages) {
		v, near := siteVisit{visitor: n, page: sitePages[n/len(job.Proxies)]}, fmt.Sprint(n%len(job.Proxies))
		for backend, err := job.visit(v, ""); backend != near; backend, err = job.visit(v, "") {
			if time.Sleep(time.Second / busyRate); time.Now().After(limit) {
				return cmp.Or(err, errors.New("a proxy does not use its own backend"))
			}
		}
	}
	return nil
}

// visit makes a visit on a new connection.
func (job faultJob) visit(v siteVisit, number string) (backend string, _ error) {
	dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 119, 0, byte(1+v.visitor))}}
	client := &http.Client{Timeout: patienceWindows * job.Window, Transport: &http.Transport{DialContext: dialer.DialContext, DisableKeepAlives: true}}
	req, err := http.NewRequest(v.page.method, "http://"+job.Proxies[v.visitor%len(job.Proxies)]+v.page.path, nil)
	if err != nil {
		return "", err
	}
	req.Host = siteName
	req.Header.Set("Visit", number)
	res, err := client.Do(req)
	if err := checkStatus(res, err); err != nil {
		return "", err
	}
	return res.Header.Get("Backend"), nil
}
