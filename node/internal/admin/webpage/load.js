// The load of the whole mesh: the busiest backends, the waiting requests, and whether all POPs have the same rows.
'use strict'

const maxBusiest = 8
const maxNamed = 3 // POPs beside a backend or a queue, and queues
const popColours = 8 // as in style.css
const spreadTime = 10000 // ms for which other rows count as a change on its way

let differences = new Map() // of each POP with other rows than this one: both digests, and since when

const total = counts => counts.reduce((sum, [, n]) => sum + n, 0)
const largestFirst = counts => counts.toSorted(([a, m], [b, n]) => n - m || a.localeCompare(b))
const isMesh = () => last.pops.length > 1 || Boolean(traffic.silent)

// popColour returns the class with a POP's colour. The colours follow the order of the names, and repeat.
const popColour = pop => 'pop-' + last.pops.filter(p => p.node < pop).length % popColours

// popKeys names the POPs with the largest counts, and adds up the others. counts are pairs of a POP and a number.
function popKeys (counts) {
  const rest = largestFirst(counts)
  const named = rest.splice(0, rest.length > maxNamed + 1 ? maxNamed : Infinity)
  const keys = named.map(([pop, n]) => element('span', { class: 'key ' + popColour(pop) }, name(pop), ': ', count(n)))
  if (rest.length) keys.push(element('span', { class: 'faint' }, `${rest.length} others: ${count(total(rest))}`))
  return element('span', { class: 'by-pop' }, ...keys.flatMap(key => [key, ' ']))
}

// withUsage adds the share of a backend's hard limit that is in use, or else that of its soft limit.
// It adds up the POPs' counts, because the field connections is from another moment and includes free streams.
function withUsage (b) {
  const open = total(Object.entries(b.by_pop))
  const limit = b.hard_limit || b.soft_limit
  return { ...b, open, limit, usage: open / (limit || 1) }
}

const busiestBackends = () => last.load.backends.map(withUsage).filter(b => b.open > 0 || isUp(b)).sort((a, b) => b.usage - a.usage || b.open - a.open)

// loadBar draws a segment for each POP. The bar ends at the limit; if the backend is above it, a mark shows the limit.
function loadBar (b) {
  const segments = largestFirst(Object.entries(b.by_pop)).map(([pop, n]) => {
    const segment = element('span', { class: popColour(pop), title: `${pop}: ${count(n)}` })
    segment.style.flexGrow = n
    return segment
  })
  const bar = element('div', { class: b.usage > 1 ? 'bar above' : 'bar', 'aria-hidden': 'true' }, element('div', {}, ...segments))
  bar.style.setProperty('--usage', b.usage)
  return bar
}

const usageText = b => element('span', {}, `${count(b.open)} of ${count(b.limit)}`, b.hard_limit ? null : element('span', { class: 'faint' }, ' soft'))
const backendTitle = b => element('span', {}, name(b.id), ' ', element('span', { class: 'faint' }, name(b.app)), ' ', b.state === 'up' ? null : backendState(b))

function showBusiest () {
  const backends = busiestBackends()
  const more = table(byID('busiest'), [
    { name: 'Backend', cell: backendTitle },
    { name: 'Open of limit', number: true, cell: usageText },
    { name: 'Load', cell: loadBar },
    ...(isMesh() ? [{ name: 'By POP', cell: b => popKeys(Object.entries(b.by_pop)) }] : [])
  ], backends, maxBusiest)
  byID('busiest').hidden = !backends.length
  byID('more-busiest').textContent = more ? `${count(more)} more: “edgeproxy top” lists them.` : backends.length ? '' : 'No backend is up.'
}

// queues returns the apps with waiting requests and their counts by POP, the longest queue first.
function queues (pops) {
  const parts = Object.entries(pops).flatMap(([pop, p]) => Object.entries(p.waiting || {}).map(([app, n]) => ({ app, pop, n })))
  return [...Map.groupBy(parts, part => part.app)].map(([app, all]) => ({ app, byPOP: all.map(({ pop, n }) => [pop, n]) }))
    .sort((a, b) => total(b.byPOP) - total(a.byPOP))
}

function showWaiting (pops, isComplete) {
  const all = queues(pops)
  const waiting = total(all.flatMap(q => q.byPOP))
  const text = waiting ? `${plural(waiting, 'request')} ${waiting === 1 ? 'waits' : 'wait'} for a backend` : 'No request waits'
  const lines = all.slice(0, maxNamed).map(q => element('div', {}, name(q.app), `: ${count(total(q.byPOP))} `, isMesh() ? popKeys(q.byPOP) : null))
  byID('waiting').replaceChildren(state(text + (isComplete ? '.' : ' at the POPs that report.'), !waiting), ...lines,
    all.length > maxNamed ? element('small', {}, 'and ' + plural(all.length - maxNamed, 'more app')) : '')
}

// difference returns a POP's entry for differences. Its time restarts if both digests have changed, as under steady writes.
function difference (pop, local, remote) {
  const before = differences.get(pop)
  const persists = before?.local === local || before?.remote === remote
  return { local, remote, since: persists ? before.since : Date.now() }
}

// compareRows updates differences, and returns the number of POPs that it could compare, this one included.
function compareRows (pops) {
  const { digest } = own(pops, last.status.node)
  const compared = Object.entries(pops).filter(([, p]) => digest && p.digest)
  differences = new Map(compared.filter(([, p]) => p.digest !== digest).map(([pop, p]) => [pop, difference(pop, digest, p.digest)]))
  return compared.length
}

function rowsVerdict (compared, all) {
  if (differences.size) {
    const text = `The rows of ${some([...differences.keys()])} differ from this POP’s`
    const lasted = Date.now() - Math.min(...[...differences.values()].map(d => d.since))
    return lasted < spreadTime ? text + '. A change may be on its way.' : state(`${text}, for ${span(lasted)}.`, false)
  }
  if (compared < 2) return 'No other POP reports its rows.'
  return compared < all ? `${compared} of ${all} POPs are known to have the same rows.` : state(`All ${all} POPs have the same rows.`, true)
}

// showQueuesAndRows shows what each POP has said of itself in the traffic, and names the POPs that have not.
function showQueuesAndRows () {
  const { pops, silent = [] } = traffic
  showWaiting(pops, silent.length === 0)
  byID('same-rows').hidden = !isMesh()
  byID('same-rows').replaceChildren(rowsVerdict(compareRows(pops), Object.keys(pops).length + silent.length),
    silent.length ? element('small', { class: 'bad' }, `No answer from ${some(silent)}.`) : '')
}

function showQueuesFailure (err) {
  byID('waiting').replaceChildren('Cannot update the waiting requests and the rows: ' + err.message)
  byID('same-rows').hidden = true
}
