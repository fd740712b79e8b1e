// The console's script. It refetches the page every second, and changes only the nodes that differ within the
// regions marked `data-live`. That preserves focus, selection and a screen reader's position. Editable fields
// lie outside those regions, so an update never touches the user's input.

const live = document.querySelector("#live")
live.checked = sessionStorage.getItem("live") !== "false"
live.addEventListener("change", () => sessionStorage.setItem("live", live.checked))

function update(node, next) {
  if (node.nodeName !== next.nodeName || node.id !== next.id) return node.replaceWith(next)
  if (node.nodeType !== Node.ELEMENT_NODE) return void (node.data === next.data || (node.data = next.data))
  for (const name of new Set([...node.getAttributeNames(), ...next.getAttributeNames()])) {
    const value = next.getAttribute(name)
    if (name === "open" || value === node.getAttribute(name)) continue
    if (value === null) node.removeAttribute(name)
    else node.setAttribute(name, value)
  }
  updateChildren(node, [...next.childNodes])
}

// A child with an id keeps its node when others are inserted above it.
function updateChildren(node, after) {
  const ids = new Set(after.map(({ id }) => id))
  for (const child of Array.from(node.children)) if (child.id && !ids.has(child.id)) child.remove()
  after.forEach((child, i) => {
    const present = node.childNodes[i]
    if (present && (present.id ?? "") === (child.id ?? "")) update(present, child)
    else node.insertBefore(child, present ?? null)
  })
  while (node.childNodes.length > after.length) node.lastChild.remove()
}

function markStale() {
  const badge = document.querySelector("#health span")
  if (badge.classList.contains("stale")) return
  badge.className = "badge stale"
  badge.textContent = document.title = "not updated since " + new Date().toLocaleTimeString()
}

async function refresh() {
  const response = await fetch(location.href, { signal: AbortSignal.timeout(15000) })
  const isWaiting = document.body.hasAttribute("data-waiting")
  if (isWaiting && response.ok) return location.reload()
  if (!isWaiting && response.status >= 500) return markStale()
  const next = new DOMParser().parseFromString(await response.text(), "text/html")
  if (response.ok) document.title = next.title
  for (const region of document.querySelectorAll("[data-live]")) {
    const fresh = next.getElementById(region.id)
    if (fresh) update(region, fresh)
  }
}

async function poll() {
  if (live.checked && !document.hidden && !document.querySelector("[data-still]"))
    await refresh().catch(markStale)
  pollSoon()
}

function pollSoon() {
  setTimeout(() => void poll(), 1000)
}

pollSoon()

// A double click must not run a command twice. A download loads no new page, which would enable the buttons again.
function setBusy(isBusy) {
  for (const button of document.querySelectorAll("form[method=post] button")) button.disabled = isBusy
}
addEventListener("submit", ({ target }) =>
  setBusy(target.method === "post" && !target.hasAttribute("data-download")),
)
addEventListener("pageshow", () => setBusy(false))
