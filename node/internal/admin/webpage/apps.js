// The services, and the apps with their backends.
'use strict'

const entries = new Map() // the element of each app that was shown outside a site, so that it stays open
const wasBroken = new WeakSet() // elements that were unfolded for it, and that the reader may have folded again
const fewApps = 3 // so many are unfolded from the start, if there is no site
const fewBackends = 10 // so many of each open app are always shown

const own = (object, key) => Object.hasOwn(object, key) ? object[key] : {} // an app can be called "constructor"
const count = n => (n || 0).toLocaleString('en')
const plural = (n, noun) => `${count(n)} ${noun}${n === 1 ? '' : 's'}`
const reason = (state, why) => why || (state === 'unhealthy' ? 'disabled' : '') // that state is no failed check
const failed = n => n ? state(count(n), false) : '0'
const isUp = b => ['up', 'full'].includes(b.state) // with a hard limit of 1, each request fills a backend
const sleeps = b => ['asleep', 'starting'].includes(b.state) // which is no failure
const upText = (up, all, asleep, starting) => `${up} of ${all} up` + (starting ? `, ${starting} starting` : '') + (asleep ? `, ${asleep} asleep` : '')
const backendState = b => sleeps(b) ? element('span', { class: 'faint' }, b.state) : state(b.state, b.state === 'up')

function bytes (n = 0) {
  const power = Math.min(5, Math.floor(Math.log10(n || 1) / 3))
  return (n / 1000 ** power).toFixed(power ? 1 : 0) + ' ' + ['B', 'kB', 'MB', 'GB', 'TB', 'PB'][power]
}

const some = list => list.slice(0, 5).join(', ') + (list.length > 5 ? ` and ${list.length - 5} more` : '')

function protocol (s) {
  if (s.http || ((s.routed || s.replay_from) && !s.listen?.length)) return s.mode === 'tls-terminate' ? 'HTTPS' : 'HTTP'
  return { tcp: 'TCP', 'tls-terminate': 'TLS', 'tls-passthrough': 'TLS passthrough' }[s.mode] || s.mode
}

function certificate (s) {
  if (s.mode !== 'tls-terminate') return s.mode === 'tls-passthrough' ? 'of the backend' : ''
  if (s.cert === 'self-signed') return s.cert
  if (!s.cert_until) return state('none', false)
  const days = Math.floor((new Date(s.cert_until) - popTime()) / 86400000)
  return state(`${s.cert === 'acme' ? 'ACME' : 'file'}, ${days < 0 ? 'expired' : `valid for ${plural(days, 'day')}`}`, days >= 0)
}

function listeners (s) {
  const where = s.private ? 'private' : some(s.listen || []) || (s.routed ? 'behind routes' : s.replay_from ? 'behind replays of ' + s.replay_from : s.needs_default ? 'no listener' : 'default listener')
  return s.faults?.length ? state(`${where}: ${plural(s.faults.length, 'problem')}`, false) : where
}

function destination (s) {
  if (s.maintenance) return 'in maintenance'
  if (s.routes && !s.backends && !s.send_to) return 'by its routes'
  const up = s.up + (s.full ?? 0)
  const working = up + (s.asleep ?? 0)
  const to = s.send_to ? 'to ' + s.send_to : state(upText(up, s.backends, s.asleep), working > 0 && working === s.backends)
  return element('span', {}, to, s.fallback ? ', fallback ' + s.fallback : null)
}

// settingText returns a setting of a route. Of users and request headers it has only the names, as for a read token.
function settingText ([name, value]) {
  const values = [value].flat().map(v => ['user', 'request_header'].includes(name) ? v.split(':')[0] : v)
  return name.replace('_', ' ') + (value === true ? '' : ' ' + values.join(', '))
}

// showServices lists the services that no site shows.
function showServices () {
  const inside = appsOfSites()
  const others = last.services.filter(s => !sites.has(s.app) && (s.listen?.length || !inside.has(s.app)))
  const more = table(byID('services'), [
    { name: 'App', cell: s => s.app },
    { name: 'Host names', cell: s => some(s.sni || []) },
    { name: 'Listens at', cell: listeners },
    { name: 'Protocol', cell: protocol },
    { name: 'Certificate', cell: certificate },
    { name: 'Backends', cell: destination }
  ], others)
  byID('services').hidden = !others.length
  byID('other-services').hidden = !others.length && sites.size > 0
  byID('more-services').textContent = more ? `${more} more: “edgeproxy service list” lists all.` : last.services.length ? '' : 'There are no services. “edgeproxy service add” adds one.'
}

// countedNote says which time the counts of apps and backends cover.
function countedNote () {
  const starts = Object.entries(traffic.pops || {}).filter(([, p]) => p.since).map(([pop, p]) => ({ pop, since: dateTime(p.since) }))
  const times = [...Map.groupBy(starts, s => s.since)].map(([since, pops]) => `${since} (${some(pops.map(s => s.pop))})`)
  return `Apps and backends: counted since each POP started: ${some(times)}. A client is a connection, or an HTTP request.` +
    " A backend also counts retries. An app's bytes omit former backends." + (traffic.silent ? ` No counts from ${traffic.silent.join(', ')}.` : '')
}

// appColumns are those of an app and of its backends. style.css has their widths.
const appColumns = isWeb => ['App or backend', 'State', 'Open', isWeb ? 'Requests' : 'Clients', 'Failed', 'Bytes in', 'Bytes out']
const cells = (values, isWeb) => values.map((value, i) => element('span', { 'data-name': appColumns(isWeb)[i] }, value))
const getsRequests = app => last.services.some(s => s.http && (s.app === app || appsBehind(s).includes(app)))

// openAt compares the connections of a backend with its hard limit, for which free streams do not count.
function openAt (b) {
  const free = b.free_streams || 0
  return count(b.connections - free) + (b.hard_limit ? ' of ' + count(b.hard_limit) : '') + (free ? ' + ' + plural(free, 'stream') : '')
}

function backendRow (b, isWeb) {
  const t = own(traffic.backends, b.id)
  const network = b.pop?.startsWith('region:') ? ' in ' + b.pop : ''
  const about = element('span', {}, name(b.id), ' ', element('span', { class: 'faint' }, name(b.region), ' · ', name(b.files || b.addr), network))
  const row = cells([about, backendState(b), openAt(b), count(t.clients), failed(t.failed), bytes(t.bytes_in), bytes(t.bytes_out)], isWeb)
  row[3].dataset.name = 'Attempts'
  row[3].classList.add('attempts')
  const why = reason(b.state, b.why)
  return element('div', { class: 'row' }, ...row, why ? element('small', {}, why) : null)
}

function appCells (app, isWeb) {
  const t = own(traffic.apps, app.name)
  const clients = (t.served || 0) + (t.failed || 0) + (t.outcomes?.no_data || 0)
  const ofBackends = app.all.reduce((sum, b) => sum + (own(traffic.backends, b.id).clients || 0), 0) // also through a listener of another app
  return cells([app.name ? name(app.name) : '(no app)', state(upText(app.up, app.all.length, app.asleep, app.starting), app.all.length > 0 && app.working === app.all.length),
    count(app.connections), count(clients || ofBackends), failed(t.failed), bytes(t.bytes_in), bytes(t.bytes_out)], isWeb)
}

// failureNote lists why clients of an app have failed, the most frequent reason first.
function failureNote (app, isWeb) {
  const reasons = Object.entries(own(traffic.apps, app.name).outcomes || {}).filter(([reason]) => !['served', 'no_data', 'stranger'].includes(reason))
  if (!reasons.length) return ''
  return faint(`Failed ${isWeb ? 'requests' : 'clients'}: ` + reasons.sort((a, b) => b[1] - a[1]).map(([reason, n]) => `${count(n)} ${reason.replaceAll('_', ' ')}`).join(', '))
}

// cacheNote says how many requests the caches have answered for an app.
function cacheNote (app) {
  const t = own(traffic.apps, app.name)
  const hits = t.cache_hits || 0
  const all = hits + (t.cache_misses || 0)
  return all ? faint(`Cache: ${plural(hits, 'hit')} in ${plural(all, 'request')} (${Math.round(100 * hits / all)} %), ${bytes(t.cache_saved_bytes || 0)} saved`) : ''
}

// entryOf returns the element of an app in a map of elements. Its rows are filled when it is open.
function entryOf (known, app, open) {
  if (!known.has(app)) {
    const entry = element('details', open ? { open: '' } : {}, element('summary', { class: 'row' }), element('div'))
    entry.addEventListener('toggle', () => entry.open && !entry.lastChild.firstChild && showApps())
    known.set(app, entry)
  }
  return known.get(app)
}

const hasWarning = app => (last.status.warnings || []).some(w =>
  w.app === app || w.text.startsWith(app + ': ') || w.text.includes(`app ${app} `) || w.text.includes(`app "${app}"`))

// appOf sums up the backends of an app. It is broken if one is neither up nor asleep, or a warning names it.
function appOf (name, all = []) {
  const up = all.filter(isUp).length
  const [asleep, starting] = ['asleep', 'starting'].map(word => all.filter(b => b.state === word).length)
  const working = up + asleep + starting
  return { name, all, up, asleep, starting, working, connections: all.reduce((sum, b) => sum + b.connections, 0), broken: working < all.length || hasWarning(name) }
}

// unfoldIfBroken unfolds an element once each time that it breaks.
function unfoldIfBroken (entry, broken) {
  if (!broken) return wasBroken.delete(entry)
  if (!wasBroken.has(entry)) entry.open = true
  wasBroken.add(entry)
}

// matchingApps groups the backends that are to be shown by app, the worst app first. Only a search finds those of sites.
function matchingApps (wanted) {
  const matches = (...texts) => texts.some(v => v.toLowerCase().includes(wanted))
  const groups = Map.groupBy(last.load.backends.filter(b => matches(b.id, b.app, b.region, b.files || b.addr, b.state)), b => b.app)
  for (const s of last.services) {
    if (!groups.has(s.app) && !sites.has(s.app) && (s.listen?.length || s.routed) && matches(s.app)) groups.set(s.app, [])
  }
  if (!wanted) for (const app of appsOfSites()) groups.delete(app)
  const apps = [...groups].map(([name, all]) => appOf(name, all))
  return apps.sort((a, b) => b.broken - a.broken || a.working / (a.all.length || 1) - b.working / (b.all.length || 1) || a.name.localeCompare(b.name))
}

function showApp (entry, app, most) {
  const isWeb = getsRequests(app.name)
  entry.firstChild.replaceChildren(...appCells(app, isWeb))
  const sendsTo = last.services.find(s => s.app === app.name)?.send_to
  if (sendsTo && !app.all.length) entry.firstChild.children[1].replaceChildren('to ', name(sendsTo))
  if (!entry.open) return entry.lastChild.replaceChildren()
  const rows = app.all.sort((a, b) => (a.state === 'up') - (b.state === 'up') || a.id.localeCompare(b.id)).slice(0, most).map(b => backendRow(b, isWeb))
  entry.lastChild.replaceChildren(...rows, failureNote(app, isWeb), cacheNote(app),
    app.all.length > most ? faint(`${app.all.length - most} more: use “Show only” under “Apps”.`) : '')
}

function showApps () {
  const backends = Map.groupBy(last.load.backends, b => b.app)
  for (const site of sites.values()) showTargets(site, backends)
  unfoldBrokenSites()
  const wanted = byID('filter').value.trim().toLowerCase()
  const apps = matchingApps(wanted)
  const shown = apps.slice(0, maxRows)
  const next = shown.map(app => entryOf(entries, app.name, !wanted && !sites.size && apps.length <= fewApps))
  shown.forEach((app, i) => unfoldIfBroken(next[i], app.broken))
  const share = Math.max(fewBackends, Math.floor(maxRows / Math.max(1, next.filter(e => e.open).length))) // rows of each open app
  shown.forEach((app, i) => showApp(next[i], app, share))
  byID('app-columns').replaceChildren(...(apps.length ? cells(appColumns(shown.every(app => getsRequests(app.name)))) : []))
  setChildren(byID('apps'), next)
  const needsSearch = wanted || document.activeElement === byID('filter') || [...backends.values()].some(all => all.length > fewBackends)
  byID('other-apps').hidden = !apps.length && !needsSearch
  byID('more-apps').textContent = apps.length > shown.length ? `${plural(apps.length - shown.length, 'more app')}: use “Show only” above.`
    : apps.length ? '' : wanted ? 'Nothing matches.' : backends.size ? 'All apps are inside their sites.' : 'There are no backends.'
}
