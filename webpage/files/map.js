// The map: the POPs at their positions, and the round trips that they measure. Its units are pixels.
'use strict'

const world = { width: 720, height: 360 } // of land.svg
const maxLinks = 10 // with more, only those of this POP are drawn

function shape (name, attributes, ...children) {
  const e = document.createElementNS('http://www.w3.org/2000/svg', name)
  for (const [key, value] of Object.entries(attributes)) e.setAttribute(key, value)
  e.append(...children)
  return e
}

// projection returns the scale and offset at which all POPs fit into the map.
function projection (pops, width, height) {
  const range = values => [Math.min(...values), Math.max(...values)]
  const [left, right] = range(pops.map(p => (p.position[1] + 180) * 2))
  const [top, bottom] = range(pops.map(p => (90 - p.position[0]) * 2))
  const scale = Math.min(3, (width - 90) / (right - left), (height - 70) / (bottom - top))
  return { scale, x: width / 2 - scale * (left + right) / 2, y: height / 2 - scale * (top + bottom) / 2 }
}

// dotsOf returns a dot for each POP. POPs that would cover each other share one.
function dotsOf (pops, view) {
  const dots = []
  for (const p of pops) {
    const x = view.x + view.scale * (p.position[1] + 180) * 2
    const y = view.y + view.scale * (90 - p.position[0]) * 2
    const near = dots.find(d => Math.hypot(d.x - x, d.y - y) < 20)
    if (near) near.pops.push(p)
    else dots.push({ x, y, pops: [p] })
  }
  return dots
}

// linksOf returns the pairs of dots with the least round trip between their POPs, the first dot's first.
function linksOf (dots, measured) {
  const between = (a, b) => a.pops.flatMap(p => b.pops.map(q => measured[p.node]?.rtt_ms?.[q.node])).filter(ms => ms > 0)
  const links = dots.flatMap((a, i) => dots.slice(i + 1).map(b => ({ a, b, ms: Math.min(...between(a, b), ...between(b, a)) }))).filter(l => l.ms < Infinity)
  return links.length > maxLinks ? links.filter(l => l.a === dots[0]).sort((l, m) => l.ms - m.ms).slice(0, maxLinks) : links
}

function drawDot ({ x, y, pops }, width, height) {
  const label = pops[0].node.slice(0, 16) + (pops.length > 1 ? ` +${pops.length - 1}` : '')
  const margin = label.length * 4
  return shape('g', { class: pops.every(p => p.state === 'ready') ? 'good' : 'bad' },
    shape('title', {}, pops.map(p => `${p.node}: ${p.state}`).join('\n')), shape('circle', { cx: x, cy: y, r: 5 }),
    shape('text', { x: Math.max(margin, Math.min(width - margin, x)), y: y + (y > height / 2 ? 20 : -11) }, label))
}

// drawMap fills an svg element. measured has the round trips of each POP. It hides the figure if no POP has a position.
function drawMap (svg, all, measured) {
  const pops = all.filter(p => p.position)
  svg.parentElement.hidden = !pops.length
  if (!pops.length) return
  const { width, height } = svg.getBoundingClientRect()
  const view = projection(pops, width, height)
  const dots = dotsOf(pops, view)
  const links = linksOf(dots, measured)
  svg.replaceChildren(
    shape('image', { href: '/page/land.svg', x: view.x, y: view.y, width: world.width * view.scale, height: world.height * view.scale }),
    ...links.map(({ a, b }) => shape('line', { x1: a.x, y1: a.y, x2: b.x, y2: b.y })),
    ...links.map(({ a, b, ms }) => shape('text', { x: (a.x + b.x) / 2, y: (a.y + b.y) / 2 + 4 }, Math.ceil(ms) + ' ms')),
    ...dots.map(dot => drawDot(dot, width, height)))
}
