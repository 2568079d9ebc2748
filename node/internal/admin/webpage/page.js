// The page shows what the POP answers. Names come from other machines: they only ever become text,
// never HTML.
'use strict'

const byID = id => document.getElementById(id)
const maxRows = 200 // drawn of a table
const maxChanges = 50
const quiet = 5000 // ms between two questions while nothing changes
const soonest = 1000 // ms between two questions in any case

let paused = false
let last // the newest answers
let asked = 0 // when the last question began
let due = false // something has changed since
let failures = 0 // of the last questions
let timer
let chart
let traffic = { apps: {}, backends: {} } // the newest answer
let slowAsked = 0 // when refreshSlow last began; Infinity while it runs
const down = new Map() // of each backend, what the checks said last
const held = [] // changes that came during a pause

// element makes an element with attributes and children, of which texts stay texts.
function element (name, attributes, ...children) {
  const e = document.createElement(name)
  for (const [key, value] of Object.entries(attributes || {})) e.setAttribute(key, value)
  e.append(...children.filter(c => c !== undefined && c !== null))
  return e
}

const state = (text, good) => element('span', { class: good ? 'good' : 'bad' }, text)
const faint = text => element('p', { class: 'faint' }, text)
const name = text => element('bdi', {}, text) // one that is written from right to left leaves the rest in order

const dateTime = at => new Date(at).toLocaleString(undefined, { month: 'short', day: 'numeric', hour: '2-digit', minute: '2-digit', timeZoneName: 'short' })
const clock = at => at.toLocaleTimeString(undefined, { timeZoneName: 'short' })

const age = since => span(popTime() - new Date(since))

function span (ms) {
  const seconds = Math.max(0, Math.round(ms / 1000))
  if (seconds < 60) return seconds + ' s'
  if (seconds < 3600) return Math.round(seconds / 60) + ' min'
  if (seconds < 48 * 3600) return Math.round(seconds / 3600) + ' h'
  return Math.round(seconds / 86400) + ' days'
}

// table fills a table: columns have a name, a function that returns a cell's text or element, and
// whether it is a number. It returns how many rows are left out.
function table (target, columns, rows, most = maxRows) {
  const head = element('thead', {}, element('tr', {}, ...columns.map(c => element('th', c.number ? { class: 'number', scope: 'col' } : { scope: 'col' }, c.name))))
  const body = element('tbody')
  for (const row of rows.slice(0, most)) {
    body.append(element('tr', {}, ...columns.map(c => element('td', { 'data-name': c.name, ...(c.number && { class: 'number' }) }, c.cell(row)))))
  }
  target.replaceChildren(head, body)
  return Math.max(0, rows.length - most)
}

// setChildren replaces the children of an element only if they are others, and keeps the focus.
function setChildren (target, next) {
  if (next.length === target.children.length && next.every((e, i) => target.children[i] === e)) return
  const focused = document.activeElement
  target.replaceChildren(...next)
  if (target.contains(focused)) focused.focus({ preventScroll: true })
}

// path shows the round trip to a POP, and the third POP if the direct path is down.
function path ({ rtt_ms: ms, via }) {
  const roundTrip = ms ? Math.ceil(ms) + ' ms' : ''
  return via ? state(`${roundTrip} via ${via}`, false) : roundTrip
}

function showPOPs () {
  const more = table(byID('pops'), [
    { name: 'POP', cell: p => p.node },
    { name: 'Region', cell: p => p.region },
    { name: 'Address', cell: p => (p.addrs || []).join(', ') },
    { name: 'State', cell: p => state(p.state + (p.until ? ' until ' + dateTime(p.until) : ''), p.state === 'ready') },
    { name: 'Connections', number: true, cell: p => p.connections },
    { name: 'New per minute', number: true, cell: p => count(p.last_minute || Math.round(p.rate * 60)) },
    { name: 'Waiting', number: true, cell: p => p.waiting === null ? '' : count(p.waiting) },
    { name: 'Last report', number: true, cell: p => p.node === last.status.node ? 'this POP' : p.lag_ms === null ? 'none' : (p.lag_ms / 1000).toFixed(1) + ' s ago' },
    { name: 'Round trip', number: true, cell: path },
    { name: 'Version', cell: p => p.version }
  ], last.pops)
  byID('more-pops').textContent = more ? `${plural(more, 'more POP')}: “edgeproxy pop list” lists all.` : ''
  drawMap(byID('map'), last.pops, traffic.pops || {})
}

// showChoice fills the list of apps from which "Where does a client go?" takes one.
function showChoice () {
  const choice = byID('app')
  const names = ['', ...new Set(last.load.backends.map(b => b.app).filter(Boolean).sort())]
  if (names.join('\n') === [...choice.options].map(o => o.value).join('\n')) return
  const before = choice.value
  choice.replaceChildren(...names.map(app => element('option', { value: app }, app || 'default listener')))
  if (names.includes(before)) choice.value = before
}

// timeLabels names the ticks of an axis, with seconds if they are less than a minute apart.
const timeLabels = (u, ticks, axis, space, step) => ticks.map(at => new Date(at * 1000).toTimeString().slice(0, step < 60 ? 8 : 5))

// showChart draws the connections of the last hour, or since the start of a younger POP.
function showChart () {
  const { connections, current, step_secs: step, age_secs: newestAge } = last.hour
  const ages = [...connections.map((_, i) => newestAge + (connections.length - 1 - i) * step), 0]
  const now = popTime() / 1000
  const data = [ages.map(seconds => now - seconds), [...connections, current]]
  byID('chart-title').textContent = 'Connections of all POPs in the last ' + (ages[0] < 3600 - step ? span(ages[0] * 1000) : 'hour')
  byID('chart-text').textContent = `Now ${count(current)}, peak ${count(Math.max(current, ...connections))}.`
  const width = Math.max(200, byID('chart').clientWidth)
  if (chart) {
    if (chart.width !== width) chart.setSize({ width, height: chart.height })
    chart.setData(data)
    return
  }
  const stroke = () => getComputedStyle(document.body).color // changes with the system's colours
  chart = new uPlot({
    width, height: 260, legend: { show: false }, cursor: { show: false }, padding: [null, 30, null, null],
    scales: { x: { range: (u, min, max) => [Math.min(min, max - step), max] }, y: { range: (u, min, max) => [0, Math.max(5, max * 1.1)] } },
    axes: [{ stroke, grid: { show: false }, space: 70, values: timeLabels }, { stroke, size: 50 }],
    series: [{}, { stroke, width: 2, fill: 'rgba(127,127,127,.2)', points: { show: false } }]
  }, data, byID('chart'))
}

function signIn () {
  byID('login-title').textContent = 'This POP needs a token'
  byID('login').hidden = false
  byID('all').hidden = true
  byID('about').textContent = ''
  byID('login-fault').textContent = token ? 'The POP does not know this token.' : ''
  unfollow()
}

// showFailure says that the rest of the page is old.
function showFailure (err) {
  byID('about').textContent = 'The POP does not answer: ' + err.message
  if (!last) return
  const box = byID('problems')
  box.dataset.text = ''
  box.classList.add('wrong')
  box.replaceChildren(element('p', {}, `This POP does not answer. The data below is from ${clock(last.at)}.`))
  byID('all').classList.add('old')
  document.title = '(!) edgeproxy'
}

// refresh asks for everything that has numbers, and shows it.
async function refresh () {
  clearTimeout(timer)
  if (paused || document.hidden) return
  asked = Date.now()
  due = false
  try {
    const [status, pops, load, hour, { services }] = await Promise.all([json('/api/v1/status'), json('/api/v1/pops'), json('/api/v1/load', 60), json('/api/v1/hour'), json('/api/v1/services')])
    if (!last) for (const b of load.backends) down.set(b.id, b.state === 'down')
    last = { status, pops, load, hour, services, at: new Date() }
    failures = 0
    const wantsToken = byID('enter-token').ariaPressed === 'true'
    const signedIn = !byID('login').hidden && !wantsToken
    byID('login').hidden = !wantsToken
    byID('all').hidden = false
    byID('all').classList.remove('old')
    byID('about').textContent = `the mesh as seen from ${status.node}, version ${status.version}`
    document.title = (status.warnings?.length ? `(${groupedWarnings().length}) ` : '') + 'edgeproxy'
    showProblems()
    showSites()
    showPOPs()
    showBusiest()
    showServices()
    showApps()
    showChoice()
    showChart()
    refreshSlow()
    if (signedIn) byID('problems').focus()
  } catch (err) {
    if (err instanceof NoToken) return signIn()
    // A browser ends its requests when any network of its machine comes or goes: only the next one tells.
    if (++failures === 1 && err instanceof TypeError) due = true
    else showFailure(err)
  }
  schedule(due ? 0 : quiet)
}

// refreshSlow asks for what takes longer, so that the rest does not wait: the traffic comes from all POPs.
async function refreshSlow () {
  if (Date.now() - slowAsked < quiet - soonest) return
  slowAsked = Infinity
  const began = Date.now()
  const others = Promise.all([refreshHistory(), refreshSites(), refreshPastWarnings()])
  try {
    traffic = await json('/api/v1/traffic')
    byID('counted').textContent = countedNote()
    showQueuesAndRows()
    showPOPs()
    showApps()
  } catch (err) {
    byID('counted').textContent = 'Cannot update the counts: ' + err.message
    showQueuesFailure(err)
  }
  await others
  slowAsked = began
}

// schedule has refresh run after a time, but never too soon after the last time.
function schedule (wait) {
  clearTimeout(timer)
  timer = setTimeout(refresh, Math.max(wait, asked + soonest - Date.now()))
}

// describe says in words what an event is about; '' if it is nothing new.
function describe (event) {
  const s = event.state || {}
  if (event.kind === 'health') {
    if (event.type === 'delete') down.delete(event.key) // replicas come and go
    if (event.type === 'delete' || Boolean(down.get(event.key)) === Boolean(s.down)) return ''
    down.set(event.key, s.down)
    const failed = (s.checks || []).find(c => !c.up)
    return `backend ${event.key} ${s.down ? 'is down' : 'is up'}${s.down && failed ? ': ' + failed.why : ''}`
  }
  if (event.type === 'delete') return `${event.kind} ${event.key} was removed`
  switch (event.kind) {
    case 'backend': return `backend ${event.key} of ${s.app || 'no app'} is ${s.state}, weight ${s.weight}`
    case 'service': return `the settings of ${event.key} have changed`
    case 'member': return `POP ${event.key} is ${s.status}`
  }
  return `${event.kind} ${event.key} has changed`
}

function showChange ({ at, text }) {
  byID('changes').prepend(element('li', {}, element('time', { datetime: at.toISOString() }, clock(at)), ' ', name(text)))
  while (byID('changes').children.length > maxChanges) byID('changes').lastChild.remove()
}

function takeChange (event) {
  due = true
  schedule(0)
  const change = { at: new Date(), text: describe(event) }
  if (!change.text) return
  if (!paused) return showChange(change)
  held.push(change)
  if (held.length > maxChanges) held.shift()
}

function tellStream (problem) {
  byID('live').textContent = problem ? `No live changes: ${problem}. The page refreshes every 5 seconds.` : 'Events appear here while the page is open.'
}

async function explain (submitted) {
  submitted.preventDefault()
  const answer = byID('answer')
  const candidates = byID('candidates')
  candidates.replaceChildren()
  try {
    const e = await json('/api/v1/explain?client=' + encodeURIComponent(byID('client').value.trim()) + '&app=' + encodeURIComponent(byID('app').value))
    const say = [e.text]
    if (e.candidates?.length && e.region && !e.candidates.some(c => c.tier === 0)) say.push(`There is no backend in region ${e.region}.`)
    if (e.panic) say.push('Too many backends fail their health checks, so the checks are ignored.')
    if (e.pops?.length) say.push(`Public DNS sends the client to ${e.pops.join(' or ')}.`)
    answer.replaceChildren(say.join(' '))
    if (!e.candidates?.length) return
    const rows = element('table')
    const more = table(rows, [
      { name: 'Backend', cell: c => c.id },
      { name: 'Region', cell: c => c.region },
      { name: 'Location', cell: c => ['client’s region', 'POP’s region', 'elsewhere'][c.tier] },
      { name: 'Path', cell: path },
      { name: 'Connections', number: true, cell: c => c.connections },
      { name: 'Score (the lowest wins)', number: true, cell: c => c.score.toFixed(2) },
      { name: 'Takes new clients', cell: c => c.excluded ? state('no: ' + [c.excluded, reason(c.excluded, c.why)].filter(Boolean).join(', '), false) : state('yes', true) }
    ], e.candidates)
    candidates.replaceChildren(rows, faint((more ? `${more} more. ` : '') + 'As of ' + clock(new Date()) + '.'))
  } catch (err) {
    answer.replaceChildren(element('span', { class: 'bad' }, err instanceof NoToken ? 'The POP does not know this token any more.' : err.message))
  }
}

// look asks and follows while somebody can see the page: a browser has few connections for all its tabs.
function look () {
  if (document.hidden) return unfollow()
  refresh()
  follow(takeChange, tellStream)
}

byID('explain').addEventListener('submit', explain)
byID('look-up').addEventListener('submit', submitted => {
  submitted.preventDefault()
  lookUp(byID('request-id').value.trim())
})
byID('filter').addEventListener('input', () => last && showApps())
byID('more-history').addEventListener('click', ({ target }) => {
  target.ariaPressed = target.ariaPressed !== 'true'
  refreshHistory()
})
byID('pause').addEventListener('click', () => {
  paused = !paused
  byID('pause').setAttribute('aria-pressed', paused)
  held.splice(0).forEach(showChange)
  refresh()
})
byID('enter-token').addEventListener('click', ({ target }) => {
  if (!byID('all').hidden) { // otherwise the form is all that the page shows
    target.ariaPressed = byID('login').hidden
    byID('login').hidden = !byID('login').hidden
    byID('login-title').textContent = 'See more with a token'
  }
  byID('token').focus()
})
byID('login').addEventListener('submit', submitted => {
  submitted.preventDefault()
  token = byID('token').value.trim()
  sessionStorage.setItem('token', token)
  byID('enter-token').ariaPressed = false
  if (slowAsked !== Infinity) slowAsked = 0
  look()
})
window.addEventListener('resize', () => {
  if (!last) return
  showPOPs()
  showChart()
  resizeSites()
})
document.addEventListener('visibilitychange', look)
showPeriods()
look()
