// Each site with its apps and routes, and its slowest paths. graphs.js draws its traffic.
'use strict'

const sites = new Map() // the elements and charts of each site that was shown
const fewSites = 6 // so many show their totals while they are folded
const fewBroken = 3 // if more sites are broken, they stay folded, so that the list can be read
const phone = matchMedia('(max-width: 48rem)') // as in style.css
const pathsEvery = 15000 // ms between two questions for the slowest paths, which search all remembered requests

const duration = ms => ms < 9.95 ? ms.toFixed(1) + ' ms' : ms < 999.5 ? Math.round(ms) + ' ms' : (ms / 1000).toFixed(1) + ' s'
const hourAndMinute = at => new Date(at).toTimeString().slice(0, 5)
const findRequests = parameters => json('/api/v1/requests?' + new URLSearchParams(parameters))

// coverage says which time the sums of an answer cover, and which POPs they lack.
function coverage (found) {
  const late = found.pops.filter(p => new Date(p.complete_since) - new Date(found.from) > 60000)
  return `From ${dateTime(found.from)} until now` + (late.length ? `; ${some(late.map(p => `${p.pop} since ${dateTime(p.complete_since)}`))}.` : '.') + gaps(found)
}

function gaps (found) {
  const off = found.pops.filter(p => p.off || p.fault).map(p => p.pop)
  return (found.silent ? ` No answer from ${some(found.silent)}.` : '') +
    (found.forgotten ? ` Forgotten, and missing from these figures: ${some(Object.keys(found.forgotten))}.` : '') +
    (off.length ? ` Requests are not kept, or cannot be read, at ${some(off)}.` : '')
}

function newSite (app, open) {
  const site = {
    // The highest stack is drawn first. A dot marks a step with failures, which can be too few to see.
    statuses: newFigure(app, 'Requests per minute', [...classes.toReversed().map(c => ({ label: c.label, style: bars })), { label: 'failed', style: dots }], shortCount),
    times: newFigure(app, 'Response time', [{ label: 'p95', style: line }, { label: 'median', style: line }], ms => ms < 1000 ? ms + ' ms' : ms / 1000 + ' s'),
    hosts: element('span', { class: 'faint' }), totals: element('span', { class: 'totals' }), covers: faint(''),
    paths: element('table'), pathsNote: faint(''), pathsAsked: 0, countries: element('table'), asked: 0,
    state: element('span'), about: faint(''), targets: element('div'), entries: new Map(), routes: element('table')
  }
  site.entry = element('details', open ? { open: '' } : {},
    element('summary', {}, element('span', {}, name(app)), site.hosts, site.state, site.totals), site.about,
    element('div', { class: 'row columns', 'aria-hidden': 'true' }, ...cells(appColumns(true).with(0, 'App or backend'))), site.targets,
    faint('An app counts the requests sent to it. A backend counts attempts, including retries. Both count since the POPs started. ' +
      'The site counts all requests of the chosen period, also those that a POP answers itself.'),
    element('details', {}, element('summary', {}, element('span', {}, 'Routes')), site.routes),
    element('div', { class: 'figures' }, site.statuses.figure, site.times.figure), site.covers, site.countries, site.paths, site.pathsNote)
  site.entry.addEventListener('toggle', () => {
    site.asked = 0
    refreshSite(app)
  })
  return site
}

async function refreshPaths (site, app) {
  site.pathsAsked = Date.now()
  try {
    const found = await findRequests({ app, by: 'path', fold: true, sort: 'slowest', since: '1h', limit: 5 })
    table(site.paths, [
      { name: 'Slowest paths', cell: s => s.key },
      { name: 'Requests in 1 hour', number: true, cell: s => count(s.count) },
      { name: 'Failed', number: true, cell: s => failed(s.errors) },
      { name: 'Median', number: true, cell: s => duration(s.median_ms) },
      { name: 'p95', number: true, cell: s => duration(s.p95_ms) }
    ], found.sums || [])
    site.paths.hidden = !found.sums
    site.pathsNote.textContent = found.sums ? coverage(found) : ''
  } catch (err) {
    site.paths.hidden = true
    site.pathsNote.textContent = needsOtherToken(err) ? '' : 'Cannot update the slowest paths: ' + err.message
  }
}

async function refreshSite (app) {
  const site = sites.get(app)
  if (!site?.entry.open && !site?.hasTotals) return site?.totals.replaceChildren()
  if (Date.now() - site.asked < period.every) return
  site.asked = Date.now()
  try {
    const [asked, since] = [period, periodStart()]
    const [found, countries] = await Promise.all([
      findRequests({ app, by: period.by, ...(period.by !== 'minute' && { since, utc_offset: utcOffset() }) }),
      site.entry.open ? findRequests({ app, by: 'country', since }) : {}])
    if (asked !== period) return
    showTraffic(site, found)
    showCountries(site, countries)
    if (!found.all.count && !site.pathsAsked) return
  } catch (err) {
    site.covers.textContent = 'Cannot update the graphs: ' + err.message
  }
  if (site.entry.open && Date.now() - site.pathsAsked > pathsEvery) await refreshPaths(site, app)
}

// waysOf returns the apps that a service sends its clients to, once for each route. The POP has worked them out.
const waysOf = s => s.apps || (s.routes ? [] : [{ app: s.app, target: s.app, percent: 100 }])
const appsBehind = s => waysOf(s).flatMap(w => [w.target, w.app])
const appsOfSites = () => new Set([...sites.values()].flatMap(site => appsBehind(site.service)))
const wayText = w => (w.fallback ? 'fallback of ' : w.percent < 100 ? w.percent + ' % of ' : '') + (w.route || '/')

// showTargets shows the apps inside a site, and unfolds those that are not well.
function showTargets (site, backends) {
  const s = site.service
  const closed = inMaintenance()
  const apps = [...new Set(appsBehind(s))].map(name => appOf(name, backends.get(name)))
  setChildren(site.targets, apps.map(app => {
    const entry = entryOf(site.entries, app.name)
    const ways = waysOf(s).filter(w => w.app === app.name)
    const blocked = closed.includes(app.name) ? 'in maintenance' : ways.find(w => w.blocked)?.blocked
    unfoldIfBroken(entry, app.broken)
    showApp(entry, app, fewBackends)
    entry.firstChild.firstChild.append(' ', element('span', { class: 'faint' }, some(ways.map(wayText))))
    if (blocked) entry.firstChild.append(element('small', { class: 'bad' }, blocked))
    app.broken ||= Boolean(blocked)
    return entry
  }))
  const { up, asleep, starting, all } = appOf(s.app, apps.flatMap(app => app.all))
  site.broken = s.maintenance || hasWarning(s.app) || apps.some(app => app.broken)
  site.state.replaceChildren(state(s.maintenance ? 'in maintenance' : apps.length ? upText(up, all.length, asleep, starting) : '', !site.broken))
}

// appsWithOutage returns the apps that have an outage, and the services that send clients to them.
const appsWithOutage = () => new Set((last.status.warnings || []).filter(w => w.severity === 'outage').flatMap(w => [w.app, ...(w.senders?.split(',') ?? [])]))

// unfoldBrokenSites is called after showTargets has judged each site. Sites with a lesser fault do not keep one with an outage folded.
function unfoldBrokenSites () {
  const outages = appsWithOutage()
  const areFewDown = [...sites.keys()].filter(app => outages.has(app)).length <= fewBroken
  const areFewBroken = [...sites.values()].filter(site => site.broken).length <= fewBroken
  for (const [app, site] of sites) {
    const isDown = outages.has(app)
    const isWell = !isDown && !site.broken
    const areFew = isDown ? areFewDown : areFewBroken
    if (isWell || areFew) unfoldIfBroken(site.entry, !isWell)
  }
}

function showSite (site, s) {
  site.service = s
  site.hosts.textContent = some(s.sni || [])
  site.about.replaceChildren(protocol(s), ' · ', listeners(s), ...(certificate(s) ? [' · certificate: ', certificate(s)] : []))
  site.routes.parentNode.hidden = !s.routes
  table(site.routes, [
    { name: 'Route', cell: ([path]) => path },
    { name: 'Settings', cell: ([, settings]) => Object.entries(settings).map(settingText).join(' · ') }
  ], Object.entries(s.routes || {}), Infinity)
}

// showSites adds and removes the elements of sites, and puts those with an outage first. An HTTP service that only
// other sites lead to is inside those.
function showSites () {
  const web = last.services.filter(s => s.http)
  const inside = new Set(web.flatMap(s => appsBehind(s).filter(app => app !== s.app)))
  const all = web.filter(s => s.listen?.length || s.routes || !inside.has(s.app))
  const outages = appsWithOutage()
  const shown = all.toSorted((a, b) => outages.has(b.app) - outages.has(a.app)).slice(0, maxRows)
  for (const app of sites.keys()) {
    if (!shown.some(s => s.app === app)) sites.delete(app)
  }
  shown.forEach((s, i) => {
    if (!sites.has(s.app)) sites.set(s.app, newSite(s.app, all.length === 1 && !phone.matches))
    sites.get(s.app).hasTotals = i < fewSites
    showSite(sites.get(s.app), s)
  })
  setChildren(byID('sites'), shown.map(s => sites.get(s.app).entry))
  byID('more-sites').textContent = all.length > shown.length ? `${all.length - shown.length} more: “edgeproxy requests --app NAME --by minute” has their figures.` : ''
  byID('web').hidden = !all.length
}

function resizeSites () {
  for (const site of sites.values()) {
    site.statuses.draw()
    site.times.draw()
  }
}

const refreshSites = () => byID('web').hidden ? null : Promise.all([refreshRequests(), ...[...sites.keys()].map(refreshSite)])
