/**
 * The status page's script. It refetches the page every second and replaces only the changed nodes, which
 * preserves focus, selection and a screen reader's position.
 */
export const PAGE_SCRIPT = `
function update(node, next) {
  if (!node.cloneNode().isEqualNode(next.cloneNode())) return node.replaceWith(next)
  const [before, after] = [[...node.childNodes], [...next.childNodes]]
  after.forEach((child, i) => (i < before.length ? update(before[i], child) : node.append(child)))
  for (const child of before.slice(after.length)) child.remove()
}

function markStale() {
  const badge = document.querySelector("[role=status] span")
  if (badge.classList.contains("stale")) return
  badge.className = "badge stale"
  badge.textContent = document.title = "not updated since " + new Date().toLocaleTimeString()
}

async function refresh() {
  const response = await fetch(location.href, { signal: AbortSignal.timeout(15000) })
  if (!response.ok) return markStale()
  const next = new DOMParser().parseFromString(await response.text(), "text/html")
  for (const part of ["title", "[role=status]", "main"]) update(document.querySelector(part), next.querySelector(part))
}

setTimeout(async function poll() {
  if (document.querySelector("input").checked && !document.hidden) await refresh().catch(markStale)
  setTimeout(poll, 1000)
}, 1000)
`

export const PAGE_STYLE = `
:root {
  color-scheme: light dark;
  --card: light-dark(#fff, #181c23);
  --line: light-dark(#dde1e7, #323944);
  --quiet: light-dark(#545d6b, #a3adbb);
  color: light-dark(#171b22, #e8ebf0);
  background: light-dark(#f4f5f8, #0f1217);
  font: 93.75%/1.5 system-ui, sans-serif;
  font-variant-numeric: tabular-nums;
}
body { max-width: 72rem; margin: 0 auto; padding: 2rem 1.25rem; }
header { display: flex; flex-wrap: wrap; align-items: last baseline; gap: 0.5rem 1rem; margin-bottom: 1.5rem; }
header label { margin-left: auto; }
h1 { margin: 0; font-size: 2rem; line-height: 1.25; overflow-wrap: anywhere; }
h1 small { display: block; }
h2 { margin: 0 0 0.5rem; font-size: 1.1rem; }
p, dl, dd, ul { margin: 0; }
h1 small, dt, thead th, section p, label { color: var(--quiet); font-size: 0.9rem; font-weight: 400; }
main, dl { display: grid; gap: 1rem; grid-template-columns: minmax(0, 1fr); }
dl { grid-template-columns: repeat(auto-fit, minmax(13rem, 1fr)); }
dd { font-size: 1.5rem; font-weight: 600; }
section, dl div, ul { padding: 1rem 1.25rem; border: 1px solid var(--line); border-radius: 0.6rem; background: var(--card); }
nav { display: flex; flex-wrap: wrap; gap: 0.5rem; }
nav a { padding: 0.5rem 0.9rem; border: 1px solid var(--line); border-radius: 0.6rem; color: inherit; text-decoration: none; }
nav a:hover, nav [aria-current=page] { border-color: var(--quiet); background: var(--card); }
nav .badge { margin-left: 0.3rem; }
section { overflow-x: auto; }
ul { padding-left: 2.25rem; overflow-wrap: anywhere; }
ul:empty { display: none; }
li { white-space: pre-wrap; }
table { width: 100%; border-collapse: collapse; }
th, td { padding: 0.5rem 1.25rem 0.5rem 0; text-align: left; vertical-align: baseline; white-space: nowrap; }
tbody tr { border-top: 1px solid var(--line); }
code { display: block; width: max-content; max-width: 22rem; font: 0.9rem/1.5 ui-monospace, monospace; white-space: pre-wrap; overflow-wrap: anywhere; }
.badge { padding: 0.15em 0.7em; border-radius: 1em; font-size: 0.9rem; font-weight: 600; }
header .badge { font-size: 1.1rem; }
.good, .healthy { color: light-dark(#0b5a2b, #8fe3ae); background: light-dark(#dcf5e4, #12351f); }
.degraded, .stale, ul { color: light-dark(#663f00, #ffd787); background: light-dark(#fff1cf, #3a2b09); }
.bad, .down, .diverged { color: light-dark(#96141b, #ffb1b4); background: light-dark(#fde3e4, #48161a); }
body:has(.stale) main { filter: grayscale(1); }
`
