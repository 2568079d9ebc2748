// What the page asks of its POP: single answers, and the stream of changes.
'use strict'

let token = sessionStorage.getItem('token') || ''
let ahead = 0 // ms that the browser's clock is before the POP's
let following // aborts the stream that the page reads

class NoToken extends Error {}

// needsOtherToken says whether a request has failed because the page has no token, or one with too few rights.
const needsOtherToken = err => err instanceof NoToken || err.status === 403

async function ask (path, signal) {
  const headers = token ? { Authorization: 'Bearer ' + token } : {}
  const answer = await fetch(path, { headers, cache: 'no-store', signal })
  if (answer.status === 401) throw new NoToken()
  ahead = Date.now() - (Date.parse(answer.headers.get('Date')) || Date.now())
  if (!answer.ok) {
    const problem = await answer.json().catch(() => ({ error: answer.statusText }))
    throw Object.assign(new Error(problem.error), { status: answer.status })
  }
  return answer
}

// json returns an answer that is complete within so many seconds.
const json = (path, seconds = 10) => ask(path, AbortSignal.timeout(seconds * 1000)).then(answer => answer.json())

// popTime is the time on the POP's clock in ms.
const popTime = () => Date.now() - ahead

// follow gives each change to take, until it is called again or unfollow is. tell hears '' when the
// stream begins, and what is wrong when it breaks.
async function follow (take, tell) {
  unfollow()
  const page = following = new AbortController()
  while (!page.signal.aborted) {
    const silence = new AbortController()
    let timer
    const heard = () => { // the POP sends something every 15 seconds
      clearTimeout(timer)
      timer = setTimeout(() => silence.abort(new Error('the POP sends no data')), 40000)
    }
    try {
      heard()
      const answer = await ask('/api/v1/watch?from=now', AbortSignal.any([page.signal, silence.signal]))
      tell('')
      const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader()
      for (let text = ''; ;) {
        const { value, done } = await reader.read()
        if (done) break
        heard()
        const lines = (text + value).split('\n')
        text = lines.pop()
        for (const line of lines) {
          const event = line ? JSON.parse(line) : {}
          if (event.type === 'change' || event.type === 'delete') take(event)
        }
      }
    } catch (err) {
      if (page.signal.aborted || err instanceof NoToken) return
      tell(err.message)
    } finally {
      clearTimeout(timer)
    }
    await new Promise(resolve => setTimeout(resolve, 2000))
  }
}

function unfollow () {
  following?.abort()
}
