// The traffic of a site in the chosen period: its graphs with the outages, its totals, and its countries.
'use strict'

const chartHeight = 150
const fewestMinutes = 3 // in the graphs of a young mesh

// The classes are stacked from the bottom up. index is that in the classes of a sum; 101 counts with 2xx.
const classes = [{ label: '2xx', index: 1 }, { label: '3xx', index: 2 }, { label: '4xx', index: 3 }, { label: '5xx', index: 4 }]

const farKM = 3000 // from the nearest POP
const manyVisitors = 0.05 // the share of requests from which a far country is marked
const topCountries = 8

// step is in seconds, and every is the ms between two questions.
const periods = [
  { label: '1 hour', by: 'minute', step: 60, steps: 60, every: 0 },
  { label: '24 hours', by: 'hour', step: 3600, steps: 25, every: 30000 },
  { label: '7 days', by: 'hour', step: 3600, steps: 168, every: 60000 },
  { label: '30 days', by: 'day', step: 86400, steps: 30, every: 60000 }
]
let period = periods[0]
let pastWarnings = []
let pastAsked = 0

const utcOffset = () => Math.trunc(-new Date().getTimezoneOffset() / 60)
const dayAndMonth = at => new Date(at).toLocaleDateString(undefined, { month: 'short', day: 'numeric' })
const shortCount = n => n.toLocaleString('en', { notation: 'compact', maximumFractionDigits: 1 })
const countryNames = new Intl.DisplayNames('en', { type: 'region' })

// periodRange returns the start of the period's first step and the end of its last one, in Unix seconds.
function periodRange () {
  const offset = utcOffset() * 3600
  const end = (Math.floor((popTime() / 1000 + offset) / period.step) + 1) * period.step - offset
  return [end - period.steps * period.step, end]
}

const periodStart = () => new Date(periodRange()[0] * 1000).toISOString()
const hasDates = () => period.steps * period.step > 2 * 86400
const concerns = (w, app) => !w.app || [w.app, w.subject, ...(w.senders || '').split(',')].includes(app)
const outagesOf = app => pastWarnings.filter(w => w.severity === 'outage' && concerns(w, app))

// graphStart returns the start of a site's graphs. Those of the last hour omit the minutes before this POP's start,
// the site's first sum and its first outage. All times are Unix seconds.
function graphStart (app, sumTimes) {
  const [first, end] = periodRange()
  if (period.by !== 'minute') return first
  const events = [last.status.started, ...outagesOf(app).map(w => w.began)].map(at => Math.floor(Date.parse(at) / 60000) * 60)
  return Math.max(first, Math.min(end - fewestMinutes * 60, ...events, ...sumTimes))
}

// stepsRange returns the range of a chart whose values are at the middles of the period's steps.
const stepsRange = ({ data: [middles] }) => middles.length ? [middles[0] - period.step / 2, middles.at(-1) + period.step / 2] : periodRange()

// tickSpace returns the least pixels between two ticks, so that no date and no minute has two.
const tickSpace = (u, axis, min, max, width) => hasDates() ? Math.max(60, width / 8) : Math.max(70, Math.floor(width * 60 / (max - min)))

// markOutages draws a band for each outage, wide enough to see a short one in a month.
function markOutages (chart, outages, colour) {
  const { left, top, height } = chart.bbox
  const x = at => Math.max(left, chart.valToPos(Date.parse(at) / 1000, 'x', true))
  chart.ctx.save()
  chart.ctx.fillStyle = colour
  for (const w of outages) chart.ctx.fillRect(x(w.began), top, Math.max(3 * devicePixelRatio, x(w.last_seen) - x(w.began)), height)
  chart.ctx.restore()
}

// newFigure returns a figure with a chart of the period. Each series has a key in the caption, whose colour it takes.
function newFigure (app, title, series, formatValue) {
  const keys = series.map(s => element('span', { class: 'key key-' + s.label }, s.label))
  const outageKey = element('span', { class: 'key key-outage', hidden: '' }, 'outage')
  const box = element('div', { class: 'chart', 'aria-hidden': 'true' })
  const stroke = () => getComputedStyle(box).color
  const colourOf = i => () => getComputedStyle(keys[i], '::before').backgroundColor
  const chart = new uPlot({
    width: 200, height: chartHeight, legend: { show: false }, cursor: { show: false }, padding: [10, 20, 0, 0],
    scales: { x: { range: stepsRange }, y: { range: (u, min, max) => [0, Math.max(2, max * 1.1)] } },
    axes: [{ stroke, size: 30, grid: { show: false }, space: tickSpace, values: (u, all) => all.map(at => (hasDates() ? dayAndMonth : hourAndMinute)(at * 1000)) },
      { stroke, size: 60, grid: { stroke: 'rgba(127,127,127,.2)', width: 1 }, ticks: { show: false }, values: (u, all) => all.map(formatValue) }],
    hooks: { draw: [u => markOutages(u, outagesOf(app), getComputedStyle(outageKey, '::before').backgroundColor)] },
    series: [{}, ...series.map((s, i) => s.style(colourOf(i)))]
  }, [[], ...series.map(() => [])], box)
  const draw = data => {
    outageKey.hidden = !outagesOf(app).length
    chart.setSize({ width: Math.max(200, box.clientWidth), height: chartHeight })
    chart.setData(data || chart.data)
  }
  return { chart, draw, figure: element('figure', {}, element('figcaption', {}, title, ...keys.toSorted((a, b) => a.textContent.localeCompare(b.textContent)), outageKey), box) }
}

const bars = fill => ({ fill, width: 0, paths: uPlot.paths.bars({ size: [0.85] }), points: { show: false } })
const dots = fill => ({ paths: () => null, points: { show: true, size: 7, width: 0, fill } })
const line = stroke => ({ stroke, width: 2, points: { show: true, size: 4, width: 0, fill: stroke } })

// showTraffic draws an answer with the sums of the period's steps.
function showTraffic (site, found) {
  const sums = new Map((found.sums || []).map(s => [Date.parse(s.key) / 1000, s]))
  const first = graphStart(site.service.app, sums.keys())
  const [, end] = periodRange()
  const starts = Array.from({ length: (end - first) / period.step }, (_, i) => first + i * period.step)
  const series = value => starts.map(at => sums.has(at) ? value(sums.get(at)) : null)
  const stacks = classes.toReversed().map(c => series(s => s.classes.slice(0, c.index + 1).reduce((a, b) => a + b)))
  const middles = starts.map(at => at + period.step / 2)
  const isNotable = s => s.errors > (period.by === 'minute' ? 0 : s.count / 1000) // most days have some failure
  site.statuses.figure.firstChild.firstChild.textContent = 'Requests per ' + period.by
  site.statuses.draw([middles, ...stacks, series(s => isNotable(s) ? s.count : null)])
  site.times.draw([middles, series(s => s.p95_ms), series(s => s.median_ms)])
  const all = found.all
  site.totals.replaceChildren(...(all.count
    ? [`${plural(all.count, 'request')} in ${period.label} · `, failed(all.errors), ` failed · median ${duration(all.median_ms)} · p95 ${duration(all.p95_ms)}`]
    : ['no requests in ' + period.label]))
  const cached = all.cache_hits ? `, ${percent(all.cache_hits, all.count)} of the requests from the cache` : ''
  site.covers.textContent = (all.bytes_out ? `${bytes(all.bytes_out)} sent${cached}. ` : '') + coverage(found)
}

const percent = (part, total) => Math.round(100 * part / total) + ' %'

function nearestPOP (s, total) {
  if (!s.nearest_pop) return ''
  const text = `${s.nearest_pop}, ${count(s.distance_km)} km`
  return s.distance_km > farKM && s.count >= manyVisitors * total ? state(text + ': far away', false) : text
}

function showCountries (site, found) {
  const countries = (found.sums || []).filter(s => /^[A-Z]{2}$/.test(s.key))
  table(site.countries, [
    { name: 'Visitors by country', cell: s => countryNames.of(s.key) },
    { name: 'Requests in ' + period.label, number: true, cell: s => count(s.count) },
    { name: 'Share', number: true, cell: s => percent(s.count, found.total) },
    { name: 'Nearest POP', cell: s => nearestPOP(s, found.total) }
  ], countries, topCountries)
  site.countries.hidden = !countries.length
}

function lasted (w) {
  const text = span(Date.parse(w.last_seen) - Date.parse(w.began)) + (w.pauses ? ' with pauses' : '')
  return { ongoing: text + ' so far', unknown: 'at least ' + text }[w.state] || text
}

async function refreshPastWarnings () {
  if (Date.now() - pastAsked < pathsEvery) return
  pastAsked = Date.now()
  const asked = period
  const note = byID('past-note')
  try {
    const found = await json('/api/v1/warnings?since=' + periodStart())
    if (asked !== period) return
    pastWarnings = found.warnings
    const more = table(byID('past-warnings'), [
      { name: 'Began', cell: w => dateTime(w.began) },
      { name: 'Lasted', cell: lasted },
      { name: 'Severity', cell: w => w.severity === 'outage' ? state(w.severity, false) : w.severity },
      { name: 'Warning', cell: w => w.text }
    ], pastWarnings.toReversed().sort((a, b) => a.severity.localeCompare(b.severity)), 10)
    note.textContent = (more ? `${more} more: “edgeproxy status --since 30d” lists them.` : '') + gaps(found)
    byID('past-title').textContent = 'Warnings of the last ' + period.label.replace(/^1 /, '')
    resizeSites()
  } catch (err) {
    note.textContent = 'Cannot update the past warnings: ' + err.message
  }
  byID('past-warnings').hidden = !pastWarnings.length
  byID('past').hidden = !pastWarnings.length && !note.textContent
}

// showPeriods adds a button for each period.
function showPeriods () {
  const buttons = periods.map(p => element('button', { type: 'button', 'aria-pressed': p === period }, p.label))
  buttons.forEach((pressed, i) => pressed.addEventListener('click', () => {
    period = periods[i]
    for (const b of buttons) b.ariaPressed = b === pressed
    for (const site of sites.values()) site.asked = 0
    pastAsked = 0
    refreshPastWarnings()
    refreshSites()
  }))
  byID('periods').replaceChildren(...buttons)
}
