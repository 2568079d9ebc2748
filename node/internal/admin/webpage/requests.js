// Single requests: the latest failures, those of a warning, and what happened to one of them.
'use strict'

const latestFailures = { failed: 'true' }
const requestsListed = 5
const needsRole = 'Single requests and paths need a token with the role requests or admin. Run “sudo edgeproxy token add NAME --role requests” on a POP, and enter the result under “Token”.'

let listed = latestFailures // the parameters of the list

const exactTime = at => new Date(at).toLocaleString(undefined, { month: 'short', day: 'numeric', hour: '2-digit', minute: '2-digit', second: '2-digit', timeZoneName: 'short' })
const statusOf = r => r.failed ? state(String(r.status), false) : String(r.status)

// completeSince returns the time from which all POPs remember all requests of an answer.
const completeSince = found => [found.from, ...found.pops.map(p => p.complete_since)].reduce((a, b) => new Date(a) > new Date(b) ? a : b)

// noneNote explains an empty list. A search for failures covers the time for which they are kept, which may
// begin before the mesh did, so the note gives no date for it.
function noneNote (parameters, found) {
  if (!parameters.failed) return `None since ${dateTime(completeSince(found))}.`
  const searched = new Date(found.to) - new Date(found.from)
  return searched && !parameters.since ? `None. Failed requests are kept for ${span(searched)}.` : 'None.'
}

function button (text, onClick) {
  const e = element('button', { type: 'button', class: 'link' }, text)
  e.addEventListener('click', onClick)
  return e
}

async function refreshRequests () {
  const parameters = listed
  const list = byID('requests')
  try {
    const found = await findRequests({ ...parameters, limit: requestsListed })
    if (parameters !== listed) return
    showRequests(list, found.requests || [])
    const more = found.total - (found.requests?.length || 0)
    byID('requests-note').textContent = (found.total ? '' : noneNote(parameters, found)) + (more ? `${count(more)} more: “edgeproxy requests” lists them.` : '') + gaps(found)
  } catch (err) {
    showRequests(list, [])
    byID('requests-note').textContent = needsOtherToken(err) ? needsRole : 'Cannot update the requests: ' + err.message
  }
}

// showRequests replaces the rows only if they are others, so that a button keeps the focus.
function showRequests (list, requests) {
  const ids = requests.map(r => r.id).join()
  list.hidden = !requests.length
  if (list.dataset.ids === ids) return
  list.dataset.ids = ids
  table(list, [
    { name: 'Time', cell: r => exactTime(r.time) },
    { name: 'ID', cell: r => button(r.id.slice(0, 8), () => lookUp(r.id)) },
    { name: 'Status', cell: statusOf },
    { name: 'Request', cell: r => `${r.method} ${r.host}${r.path}` },
    { name: 'Cause', cell: r => r.cause || '' }
  ], requests)
}

function listRequests (parameters, title) {
  listed = parameters
  byID('requests-title').replaceChildren(title, ' ', parameters === latestFailures ? '' : button('Show the latest failures', () => listRequests(latestFailures, 'Latest failures')))
  byID('requests-title').focus()
  refreshRequests()
}

// requestsButton returns a button if the only command of a warning is "edgeproxy requests", and otherwise null.
function requestsButton ({ command, subject }) {
  if (!command.startsWith('edgeproxy requests ')) return null
  const flags = [...command.matchAll(/ --(\w+)(?: '([^']*)'| (?!--)(\S+))?/g)].map(([, flag, quoted, plain]) => [flag, quoted ?? plain ?? 'true'])
  return button('Show these requests', () => listRequests(Object.fromEntries(flags), 'Requests of the warning about ' + subject))
}

function story (r) {
  const givenUp = r.given_up || []
  const answered = r.backend && (!r.failed || givenUp.at(-1)?.backend !== r.backend)
  const facts = [
    ['ID', r.id], ['Time', exactTime(r.time)], ['Client', r.client + (r.country ? ` (${r.country})` : '')], ['User', r.user], ['POP', r.pop],
    ['Request', `${r.method} ${r.host}${r.path}`],
    ['Route', r.app ? `site ${r.site || r.app}${r.route ? ', route ' + r.route : ''}, app ${r.app}` : 'no site serves this request'], ['Cache', r.cache],
    ...givenUp.map(t => ['Backend', `${t.backend}, given up after ${duration(t.took_ms)}: ${t.cause}`]),
    ['Backend', answered && r.backend + (r.via ? ' through POP ' + r.via : '')],
    ['Rule', r.match],
    ['Home', r.home && `POP ${r.home}, where it waited ${duration(r.wait_home_ms || 0)} for a slot`],
    ['Status', statusOf(r)], ['Cause', r.cause],
    ['Took', duration(r.took_ms) + (r.stream_ms ? ', then a stream for ' + duration(r.stream_ms) : '')],
    ['Waited', `${duration(r.wait_client_ms)} for the client, ${duration(r.wait_place_ms)} for ${r.awaited_start ? 'a backend to start' : 'a slot'}, ${duration(r.wait_app_ms)} for the app`],
    ['Bytes', `${bytes(r.bytes_in)} in, ${bytes(r.bytes_out)} out`]
  ]
  return element('dl', {}, ...facts.filter(([, value]) => value).flatMap(([term, value]) => [element('dt', {}, term), element('dd', {}, value)]))
}

async function lookUp (id) {
  const box = byID('story')
  byID('request-id').value = id
  try {
    if (!id) return box.replaceChildren()
    const found = await findRequests({ id })
    box.replaceChildren(...(found.requests?.map(story) || [faint('No POP remembers this request. POPs keep only failed and slow requests for long.' + gaps(found))]))
  } catch (err) {
    box.replaceChildren(element('p', { class: 'bad' }, needsOtherToken(err) ? needsRole : err.message))
  }
  box.scrollIntoView({ block: 'nearest' })
}
