// The latest changes that operators made on any POP, as "edgeproxy history" lists them.
'use strict'

const historyLength = () => byID('more-history').ariaPressed === 'true' ? 20 : 3
const rowsOfChange = 3

const valueText = v => v === null ? 'none' : String(typeof v === 'object' || v === '' ? JSON.stringify(v) : v).slice(0, 40)

// describeRow says what has changed in one row. Its key column changes only if it is added or deleted.
function describeRow (cells) {
  const [first] = cells
  const row = `${first.table} ${first.key}`
  if (first.old === null && String(first.new) === first.key && ['id', 'app', 'name'].includes(first.column)) return row + ' added'
  if (first.new === null && String(first.old) === first.key && ['id', 'app', 'name'].includes(first.column)) return row + ' deleted'
  return row + ': ' + cells.map(c => `${c.column} ${valueText(c.old)} → ${valueText(c.new)}`).join(', ')
}

function describeChange (change) {
  const rows = [...Map.groupBy(change.cells || [], c => JSON.stringify([c.table, c.key])).values()].slice(0, rowsOfChange)
  const more = change.rows - rows.length
  const label = change.result ? `deploy, ${change.result}: ` : change.undoes ? `undo of ${change.undoes.join(' ')}: ` : ''
  return label + rows.map(describeRow).join('; ') + (more > 0 ? `; and ${plural(more, 'more row')}` : '')
}

async function refreshHistory () {
  const note = byID('history-note')
  try {
    const changes = await json('/api/v1/history?limit=' + historyLength())
    table(byID('history'), [
      { name: 'Change', cell: c => c.change },
      { name: 'Time', cell: c => dateTime(c.at) },
      { name: 'By', cell: c => [c.by, c.via].filter(Boolean).join(', ') },
      { name: 'Details', cell: describeChange }
    ], changes)
    byID('history').hidden = !changes.length
    note.textContent = changes.length ? '' : 'No changes yet.'
  } catch (err) {
    byID('history').hidden = true
    note.textContent = needsOtherToken(err)
      ? 'The history needs an admin token, because it can contain addresses of clients. Enter one under “Token”, or run “sudo edgeproxy history” on a POP.'
      : 'The history cannot be read: ' + err.message
  }
}
