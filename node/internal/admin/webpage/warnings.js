// The box at the top of the page: a headline, and the warnings and the advice of the status.
'use strict'

const manual = 'https://github.com/edgeproxy/edgeproxy/blob/main/docs/troubleshooting.md#'
const severities = ['outage', 'risk', 'advice']
const fewLines = 4 // shown of the warnings, and of one warning's texts and commands, until the reader asks for all
let showsAllWarnings = false

const inMaintenance = () => last.services.filter(s => s.maintenance).map(s => s.app)

function headline (warnings, backends) {
  if (warnings.length) return plural(warnings.length, 'warning')
  const unserved = (last.status.advice || []).filter(w => w.help === 'pages-not-served' && !w.pathless_text).map(w => w.app)
  if (unserved.length) return `No request has succeeded yet: ${some(unserved)}.`
  if (inMaintenance().length) return `In maintenance: ${some(inMaintenance())}.`
  const up = backends.filter(isUp).length
  const apps = new Set(backends.map(b => b.app)).size
  if (!backends.length) return 'No backends yet. “edgeproxy backend add” adds one.'
  const asleep = backends.filter(sleeps).length
  const rest = asleep ? `, and ${count(asleep)} asleep` : ''
  if (up < backends.length) return `${count(up)} of ${plural(backends.length, 'backend')} ${up === 1 ? 'is' : 'are'} up${rest}.`
  return up === 1 ? 'The only backend is up.' : `All ${up} backends of ${plural(apps, 'app')} are up.`
}

const isSilentPOP = w => Boolean(w.cause) && w.help === 'pop-does-not-answer'

// groupedWarnings returns the warnings of the status in lists, as "edgeproxy status" counts them. A silent POP comes
// before its effects.
function groupedWarnings () {
  const groups = Map.groupBy(last.status.warnings || [], w => w.cause ? 'POP ' + w.cause : w.group ? 'app ' + w.group : w)
  return [...groups.values()].map(group => group.toSorted((a, b) => isSilentPOP(b) - isSilentPOP(a)))
}

// firstLines returns the items of a list that are shown.
const firstLines = items => showsAllWarnings ? items : items.slice(0, fewLines)

// shortList returns a list of the first items, and a button for the others. draw returns the children of an item.
function shortList (kind, items, noun, draw) {
  const list = element('ul', { class: kind }, ...firstLines(items).map(item => element('li', {}, ...draw(item))))
  const hidden = items.slice(list.children.length)
  if (hidden.length) list.append(element('li', { class: 'more' }, button('Show ' + noun(hidden), toggleAllWarnings)))
  return list
}

function toggleAllWarnings () {
  showsAllWarnings = !showsAllWarnings
  showProblems()
  byID('problems').focus({ preventScroll: showsAllWarnings }) // the button is gone
}

const worstSeverity = group => severities.find(s => group.some(w => w.severity === s)) ?? 'risk'
const warningText = w => [name(w.text), element('span', { class: 'faint age', 'data-since': w.since ?? '' })]
const manualLink = help => element('a', { href: manual + encodeURIComponent(help), target: '_blank', rel: 'noreferrer' }, help)

// warningItem returns the parts of one warning: its first text, the other texts, the commands, and the manual's entries.
function warningItem (group) {
  const [first, ...others] = group
  const commands = Map.groupBy(group.flatMap(w => (w.command || '').split('\n').filter(Boolean).map(command => ({ ...w, command }))), w => w.command)
  const entries = [...new Set(group.map(w => w.help).filter(Boolean))]
  const severity = worstSeverity(group)
  return [
    element('div', {}, element('span', { class: 'severity ' + severity }, severity), ' ', ...warningText(first)),
    shortList('texts', others, hidden => plural(hidden.length, first.cause ? 'more effect' : 'more line'), warningText),
    shortList('commands', [...commands.values()], hidden => plural(hidden.length, 'more command'), ([w]) => [element('code', {}, w.command), ' ', requestsButton(w)]),
    entries.length ? element('small', {}, 'In the manual: ', ...entries.flatMap(help => [', ', manualLink(help)]).slice(1)) : null
  ]
}

// hiddenWarnings counts groups by severity, so that no outage is hidden without a word.
function hiddenWarnings (groups) {
  const counts = severities.map(s => [s, groups.filter(group => worstSeverity(group) === s).length]).filter(([, n]) => n)
  return counts.map(([s, n]) => plural(n, 'more ' + (s === 'advice' ? 'hint' : s))).join(', ')
}

// showProblems replaces the list only if it says something else: a screen reader reads what is new.
function showProblems () {
  const box = byID('problems')
  const warnings = groupedWarnings()
  const all = warnings.concat((last.status.advice || []).map(w => [w]))
  const title = headline(warnings, last.load.backends)
  const text = JSON.stringify([title, showsAllWarnings, all])
  if (box.dataset.text !== text) {
    box.dataset.text = text
    box.classList.toggle('wrong', warnings.length + inMaintenance().length > 0)
    box.replaceChildren(element('p', {}, title), shortList('warnings', all, hiddenWarnings, warningItem))
    if (showsAllWarnings && all.length) box.append(button('Show less', toggleAllWarnings))
  }
  for (const e of box.querySelectorAll('.age')) e.textContent = e.dataset.since && ' · for ' + age(e.dataset.since)
}
