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

function drawDot ({ x, y, pops }) {
  return shape('g', { class: pops.every(p => p.state === 'ready') ? 'good' : 'bad' },
    shape('title', {}, pops.map(p => `${p.node}: ${p.state}`).join('\n')), shape('circle', { cx: x, cy: y, r: 5 }))
}

const overlap = (a, b) => a.x < b.x + b.width + 2 && b.x < a.x + a.width + 2 && a.y < b.y + b.height && b.y < a.y + a.height

// addLabel puts a text at the first of the positions at which it covers none of the boxes that are taken, or leaves it out.
function addLabel (parent, text, positions, taken, width) {
  const label = parent.appendChild(shape('text', {}, text))
  const half = label.getBBox().width / 2 + 2
  for (const [x, y] of positions) {
    label.setAttribute('x', Math.max(half, Math.min(width - half, x)))
    label.setAttribute('y', y)
    const box = label.getBBox()
    if (!taken.some(other => overlap(box, other))) return taken.push(box)
  }
  label.remove()
}

// addLabels names the dots first, and then the round trips that still have room.
function addLabels (svg, dots, links, width, height) {
  const groups = [...svg.querySelectorAll('g')]
  const taken = groups.map(g => g.getBBox())
  dots.forEach(({ x, y, pops }, i) => {
    const text = pops[0].node.slice(0, 16) + (pops.length > 1 ? ` +${pops.length - 1}` : '')
    const [outward, inward] = y > height / 2 ? [20, -11] : [-11, 20]
    const beside = text.length * 4.5 + 10
    addLabel(groups[i], text, [[x, y + outward], [x, y + inward], [x + beside, y + 4], [x - beside, y + 4]], taken, width)
  })
  for (const { a, b, ms } of links) {
    addLabel(svg, Math.ceil(ms) + ' ms', [0.5, 0.35, 0.65].map(part => [a.x + part * (b.x - a.x), a.y + part * (b.y - a.y) + 4]), taken, width)
  }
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
    ...dots.map(drawDot))
  addLabels(svg, dots, links, width, height)
}
