const BASE = `
:root {
  color-scheme: light dark;
  --page: light-dark(#f7f7f9, #0d0e12);
  --card: light-dark(#fff, #16181e);
  --raised: light-dark(#f2f3f6, #1e2129);
  --line: light-dark(#e3e5ea, #292d37);
  --edge: light-dark(#8b92a0, #697182);
  --text: light-dark(#16181d, #e9ebf0);
  --quiet: light-dark(#5b6270, #9ca4b4);
  --accent: light-dark(#4338ca, #a9b1ff);
  --accent-soft: light-dark(#ecedfe, #23264a);
  --solid: #4f46e5;
  --good: light-dark(#0b6234, #86e0ab);
  --good-soft: light-dark(#e1f6e9, #12301f);
  --warn: light-dark(#734600, #f8cf7e);
  --warn-soft: light-dark(#fff3d6, #33270c);
  --bad: light-dark(#a5161f, #ffadb1);
  --bad-soft: light-dark(#fde9ea, #3d171b);
  --mono: ui-monospace, "SF Mono", "Cascadia Mono", Menlo, Consolas, monospace;
  color: var(--text);
  background: var(--page);
  font: 87.5%/1.5 Inter, system-ui, sans-serif;
}
* { box-sizing: border-box; }
body, h1, h2, h3, p, dl, dd, ul, ol, pre { margin: 0; }
h1 { font-size: 1.65rem; font-weight: 650; line-height: 1.25; letter-spacing: -0.02em; overflow-wrap: anywhere; }
h1 code { font-size: 0.92em; font-weight: 700; line-height: inherit; letter-spacing: -0.03em; }
h2, h3 { font-size: 1rem; font-weight: 600; overflow-wrap: anywhere; }
a { color: var(--accent); text-decoration: none; }
a:hover, p > a { text-decoration: underline; text-underline-offset: 0.2em; }
:focus-visible { outline: 2px solid var(--accent); outline-offset: 1px; }
code, pre { font: 0.9rem/1.6 var(--mono); white-space: pre-wrap; overflow-wrap: anywhere; unicode-bidi: isolate; }
summary { cursor: pointer; }
summary::marker { color: var(--quiet); }
.quiet { color: var(--quiet); font-weight: 400; }
.icon { flex: none; width: 1.15rem; height: 1.15rem; fill: none; stroke: currentColor; stroke-width: 1.4; stroke-linecap: round; stroke-linejoin: round; }
`

const LAYOUT = `
body { display: grid; grid-template-columns: 15.5rem minmax(0, 1fr); min-height: 100vh; }
body > header { border-right: 1px solid var(--line); background: var(--card); }
.sidebar { position: sticky; top: 0; display: flex; flex-direction: column; gap: 1.25rem; height: 100vh; padding: 1.5rem 0.85rem 1rem; overflow-y: auto; }
.skip:not(:focus), .dot.healthy ~ small { position: absolute; clip-path: inset(50%); }
.brand { display: flex; align-items: center; gap: 0.65rem; padding: 0 0.5rem; color: inherit; font-size: 1.2rem; font-weight: 650; letter-spacing: -0.02em; }
.brand .icon { width: 1.9rem; height: 1.9rem; padding: 0.35rem; border-radius: 0.5rem; color: #fff; background: var(--solid); stroke-width: 2.2; }
.sidebar a:hover { text-decoration: none; }
.sidebar nav { display: flex; flex-direction: column; gap: 2px; }
.sidebar nav a { display: flex; align-items: center; gap: 0.7rem; padding: 0.45rem 0.7rem; border-radius: 0.5rem; color: var(--quiet); font-weight: 500; }
.sidebar nav a:hover, .sidebar nav [aria-current=true] { color: var(--text); background: var(--raised); }
.sidebar nav a[aria-current=page] { color: var(--accent); background: var(--accent-soft); }
.count { margin-left: auto; padding: 0 0.5em; border-radius: 1em; color: var(--bad); background: var(--bad-soft); font-size: 0.85rem; font-weight: 600; }
.groups { margin-top: 1.5rem; }
.groups p, .access { padding: 0 0.7rem 0.25rem; color: var(--quiet); font-size: 0.85rem; }
.groups .name { min-width: 0; color: var(--text); line-height: 1.25; overflow-wrap: anywhere; }
.groups small { margin-left: auto; font-size: 0.8rem; font-weight: 400; }
.dot { flex: none; width: 0.55rem; height: 0.55rem; margin: 0 0.3rem; border-radius: 50%; background: #e5484d; }
.dot.healthy { background: #23a55e; }
.dot.degraded { background: #e09a0b; }
.access { margin-top: auto; }
main { width: 100%; max-width: 92rem; margin: 0 auto; padding: 1.6rem 2.25rem 3rem; }
main, .stack { display: flex; flex-direction: column; gap: 1.15rem; min-width: 0; }
.stack:empty { display: none; }
#trouble .notice { max-height: 14rem; overflow: clip; }
.heading { display: flex; flex-wrap: wrap; align-items: baseline; gap: 0.5rem 1.15rem; margin-bottom: 0.25rem; }
.heading > div { flex: 1 1 20rem; min-width: 0; }
.lead { margin-top: 0.3rem; color: var(--quiet); overflow-wrap: anywhere; }
.trail { margin-bottom: 0.35rem; overflow-wrap: anywhere; }
.trail a { color: var(--quiet); }
.trail a::after { content: "/" / ""; display: inline-block; margin: 0 0.5em; color: var(--edge); }
.switch { color: var(--quiet); white-space: nowrap; cursor: pointer; }
.switch input { margin: 0 0.2rem 0 0; vertical-align: -0.12em; accent-color: var(--solid); }
.columns { display: grid; gap: 1.15rem; grid-template-columns: repeat(auto-fit, minmax(min(24rem, 100%), 1fr)); align-items: start; }
.columns.even { align-items: stretch; }
.split { display: grid; gap: 1.15rem; grid-template-columns: minmax(0, 3fr) minmax(0, 2fr); align-items: start; }
body:has(.stale) [data-live]:not(#health) { filter: grayscale(1); }
`

const COMPONENTS = `
.card, .figures div, main > .empty, .stack > .empty { border: 1px solid var(--line); border-radius: 0.75rem; background: var(--card); box-shadow: 0 1px 2px #0000000a; }
.card { position: relative; overflow-x: auto; }
.card-head { position: sticky; left: 0; display: flex; flex-wrap: wrap; align-items: baseline; justify-content: space-between; gap: 0.25rem 1rem; padding: 0.85rem 1.25rem; }
.aside { display: flex; flex-wrap: wrap; align-items: baseline; gap: 0.25rem 1rem; color: var(--quiet); font-size: 0.93rem; }
.padded, .remark { padding: 0 1.25rem 1.1rem; }
.remark { color: var(--quiet); overflow-wrap: anywhere; }
table + .remark, .foot { padding: 0.75rem 1.25rem; border-top: 1px solid var(--line); }
.foot { display: flex; align-items: center; justify-content: space-between; gap: 1rem; color: var(--quiet); }
table { width: 100%; border-collapse: collapse; }
th, td { padding: 0.6rem 0 0.6rem 1.25rem; border-top: 1px solid var(--line); font-weight: 400; text-align: left; vertical-align: baseline; white-space: nowrap; }
:is(th, td):last-child { padding-right: 1.25rem; }
thead th { padding-block: 0.4rem; color: var(--quiet); background: var(--page); font-size: 0.86rem; font-weight: 500; }
tbody th { font-weight: 500; }
time, .figures dd, .legend strong, .y-axis { font-variant-numeric: tabular-nums; }
:is(th, td) code { display: inline-grid; width: max-content; max-width: 22rem; }
:is(th, td) > * + :is(code, .badge, .quiet) { margin-left: 0.25rem; }
.clipped { display: inline-block; max-width: 8rem; overflow: clip; text-overflow: ellipsis; }
#classes thead th { width: 35%; }
#classes thead th:nth-child(2) { width: 10%; }
#result, #id-Call-card { scroll-margin-top: 50vh; }
.badge { display: inline-block; padding: 0.08em 0.6em; border-radius: 0.4rem; font: 550 0.86rem/1.6 Inter, system-ui, sans-serif; letter-spacing: 0; white-space: nowrap; }
#health .badge { padding: 0.2em 0.8em; border-radius: 1em; font-size: 0.93rem; }
.notice { padding: 0.7rem 1.25rem; border-radius: 0.75rem; white-space: pre-wrap; overflow-wrap: anywhere; }
.card .notice { margin: 0 1.25rem 1rem; padding: 0.55rem 0.85rem; border-radius: 0.5rem; }
.notice a { color: inherit; font-weight: 600; }
ul.notice { padding-left: 2.25rem; }
:is(.badge, .notice):is(.good, .healthy) { color: var(--good); background: var(--good-soft); }
:is(.badge, .notice):is(.warn, .degraded, .stale) { color: var(--warn); background: var(--warn-soft); }
:is(.badge, .notice):is(.bad, .down, .diverged) { color: var(--bad); background: var(--bad-soft); }
:is(.badge, .notice).plain { color: var(--quiet); background: var(--raised); }
:is(.badge, .notice).accent { color: var(--accent); background: var(--accent-soft); }
dt { color: var(--quiet); font-size: 0.93rem; }
.figures { display: grid; gap: 1.15rem; grid-template-columns: repeat(auto-fit, minmax(10.5rem, 1fr)); }
.figures div { padding: 0.85rem 1.25rem; }
.figures dd { font-size: 1.45rem; font-weight: 600; letter-spacing: -0.02em; overflow-wrap: anywhere; }
.facts { display: grid; gap: 0.4rem 1.5rem; grid-template-columns: fit-content(40%) minmax(0, 1fr); align-items: baseline; padding: 0 1.25rem 1.1rem; overflow-wrap: anywhere; }
.facts div { display: contents; }
.empty { display: grid; justify-items: center; gap: 0.3rem; padding: 3.5rem 1.5rem; text-align: center; }
.card .empty { padding: 1.25rem 1.5rem 2.25rem; }
.empty .icon { width: 3rem; height: 3rem; margin-bottom: 0.6rem; padding: 0.75rem; border-radius: 50%; color: var(--accent); background: var(--accent-soft); }
.empty p { max-width: 36rem; color: var(--quiet); overflow-wrap: anywhere; }
.empty strong { color: var(--text); font-size: 1.1rem; font-weight: 600; }
pre { padding: 0.85rem 1rem; border-radius: 0.5rem; background: var(--raised); }
.tabs { display: flex; flex-wrap: wrap; gap: 0.4rem; }
.tabs a { max-width: 100%; padding: 0.25rem 0.7rem; border: 1px solid var(--line); border-radius: 0.5rem; color: var(--text); background: var(--card); overflow-wrap: anywhere; }
.tabs a:hover { border-color: var(--edge); text-decoration: none; }
.tabs a[aria-current=true] { border-color: var(--accent); color: var(--accent); background: var(--accent-soft); }
`

const FORMS = `
input:not([type=checkbox]), select, textarea { width: 100%; padding: 0.45rem 0.7rem; border: 1px solid var(--edge); border-radius: 0.5rem; color: inherit; background: var(--card); font: 0.93rem/1.5 var(--mono); }
textarea { display: block; resize: vertical; }
::placeholder { color: var(--quiet); }
button, .button { padding: 0.45rem 1rem; border: 1px solid var(--edge); border-radius: 0.5rem; color: var(--text); background: var(--card); font: inherit; font-weight: 550; line-height: 1.4; white-space: nowrap; cursor: pointer; }
button:hover, .button:hover { background: var(--raised); text-decoration: none; }
button.primary { border-color: var(--solid); color: #fff; background: var(--solid); }
button.primary:hover { background: #4338ca; }
button:disabled { opacity: 0.6; cursor: progress; }
.search { display: flex; flex-wrap: wrap; gap: 0.6rem; }
.search input { flex: 1 1 14rem; }
.call { display: grid; gap: 0.9rem; grid-template-columns: minmax(0, 1fr); padding: 1rem 1.25rem 1.25rem; border-top: 1px solid var(--line); }
.call label { display: block; margin-bottom: 0.25rem; font-weight: 500; overflow-wrap: anywhere; }
.call summary, .call small { color: var(--quiet); font-size: 0.9rem; }
.call details[open] summary { margin-bottom: 0.6rem; }
.submit { display: flex; flex-wrap: wrap; align-items: center; gap: 0.5rem 0.85rem; }
.submit button { max-width: 100%; overflow: hidden; text-overflow: ellipsis; }
`

const DATA = `
.first { --stroke: light-dark(#4f46e5, #8f97ff); }
.second { --stroke: light-dark(#0b8a94, #3cc8d2); }
.alarm { --stroke: light-dark(#dc3640, #ff7b82); }
.undo { --stroke: light-dark(#b87400, #f0b548); }
.muted { --stroke: var(--edge); }
.legend::before { content: ""; display: inline-block; width: 0.7rem; height: 3px; margin-right: 0.4rem; border-radius: 2px; background: var(--stroke); vertical-align: middle; }
.legend strong { color: var(--text); font-weight: 600; }
.chart { display: grid; gap: 0.4rem 0.6rem; grid-template-columns: auto minmax(0, 1fr); padding: 0.5rem 1.25rem 0; color: var(--quiet); font-size: 0.8rem; }
.chart svg { width: 100%; height: 8rem; overflow: visible; }
.chart path { fill: none; vector-effect: non-scaling-stroke; }
.chart .grid { stroke: var(--line); }
.chart .line { stroke: var(--stroke); stroke-width: 2; stroke-linecap: round; stroke-linejoin: round; }
.chart .first .area { fill: var(--stroke); opacity: 0.1; }
.y-axis { display: flex; flex-direction: column; justify-content: space-between; margin: -0.5em 0; line-height: 1; text-align: right; }
.x-axis { display: flex; grid-column: 2; justify-content: space-between; }
.numbers .remark { padding-bottom: 0.7rem; }
.numbers summary { padding: 0.25rem 1.25rem 0.7rem; color: var(--quiet); font-size: 0.86rem; }
.keys { display: grid; grid-template-columns: repeat(auto-fill, minmax(min(16rem, 100%), 1fr)); padding: 0 0.6rem 0.6rem; list-style: none; }
.keys a { display: block; padding: 0.35rem 0.65rem; border-radius: 0.4rem; }
.keys a:hover { background: var(--raised); }
.tree { font: 0.9rem/1.75 var(--mono); white-space: pre-wrap; overflow-wrap: anywhere; }
.tree ul { margin-left: 0.3em; padding-left: 1.1em; border-left: 1px solid var(--line); list-style: none; }
.tree > ul { margin: 0; padding: 0; border: 0; }
td .tree { width: max-content; max-width: 26rem; }
.string { color: var(--good); unicode-bidi: isolate; }
.literal { color: var(--accent); }
.entry { border-top: 1px solid var(--line); }
.entry > summary { padding: 0.7rem 1.25rem; overflow-wrap: anywhere; }
.entry > summary:hover, .span > summary:hover { background: var(--page); }
.entry > summary strong { margin-right: 0.35rem; font-weight: 600; }
.entry > summary .quiet { display: block; margin-left: 1.05em; font-size: 0.93rem; }
mark { display: inline-block; margin-left: -0.45rem; padding: 0.1rem 0.45rem; border-radius: 0.35rem; color: var(--bad); background: var(--bad-soft); font-weight: 700; }
mark code { font-weight: inherit; }
.span, .step { border-top: 1px solid var(--line); }
.span > summary, .step, .ruler { display: grid; gap: 0.15rem 1rem; grid-template-columns: minmax(0, 5fr) minmax(0, 6fr) 4.5rem; align-items: center; padding: 0.5rem 1.25rem; }
:is(.span > summary, .step) > :last-child { color: var(--quiet); text-align: right; white-space: nowrap; }
.span-name { display: flex; align-items: baseline; gap: 0.5rem; overflow-wrap: anywhere; }
.span-name::before { content: "▸" / ""; color: var(--quiet); }
.span[open] .span-name::before { content: "▾" / ""; }
.indent { flex: none; order: -1; width: 0.5rem; }
:is(.span, .step) svg { width: 100%; height: 1rem; overflow: visible; }
:is(.span, .step) rect { fill: var(--stroke); stroke: var(--stroke); }
:is(.span, .step) line { stroke: var(--line); }
.span .facts { padding-top: 0.5rem; }
.figures .badge { font-size: 1.15rem; }
.steps time, .waits time { white-space: nowrap; }
.waits li > :first-child { margin-right: 0.5rem; }
.steps { padding: 0; list-style: none; }
.step .open rect { fill-opacity: 0.2; stroke-dasharray: 3 2; }
.step-name { display: flex; align-items: baseline; gap: 0.6rem; overflow-wrap: anywhere; }
.step-name > .quiet { flex: none; min-width: 1.1rem; font-variant-numeric: tabular-nums; text-align: right; }
.step .badge, .waits .badge { white-space: normal; }
.waits { display: grid; gap: 0.4rem; list-style: none; overflow-wrap: anywhere; }
.ruler { padding-block: 0.4rem; border-top: 1px solid var(--line); color: var(--quiet); background: var(--page); font-size: 0.86rem; }
.ruler div { display: flex; justify-content: space-between; }
`

const NARROW = `
@media (max-width: 68rem) {
  .split { grid-template-columns: minmax(0, 1fr); }
}
@media (max-width: 48rem) {
  body { display: block; }
  body > header { border-right: 0; border-bottom: 1px solid var(--line); }
  .sidebar { position: static; gap: 0.75rem; height: auto; padding: 0.85rem 0.6rem 0.6rem; }
  .sidebar nav { flex-flow: row wrap; }
  .sidebar nav a { gap: 0.4rem; padding: 0.4rem 0.55rem; }
  .groups { margin-top: 0.25rem; }
  .groups p, .groups:not(:has(a + a)), .access { display: none !important; }
  main { padding: 1.15rem 0.85rem 2rem; }
  .figures { gap: 0.6rem; }
  .figures dd { font-size: 1.2rem; }
  .span > summary, .step, .ruler { grid-template-columns: minmax(0, 1fr) 4.5rem; }
  .span-name, .step-name { grid-column: 1 / -1; }
  .ruler > span { display: none; }
  .span .facts { grid-template-columns: minmax(0, 1fr); row-gap: 0.1rem; }
}
`

/** The console's style sheet. The content security policy forbids inline styles and external fonts. */
export const PAGE_STYLE = [BASE, LAYOUT, COMPONENTS, FORMS, DATA, NARROW].join("")
