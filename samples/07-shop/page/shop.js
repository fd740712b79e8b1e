// The page has no token. The browser adds the session's cookie to each request and to the event stream.
const { user, gateway } = await (await fetch("session")).json()

const element = (id) => document.getElementById(id)
const euros = (cents) => `€${(cents / 100).toFixed(2)}`

const STEPS = {
  placed: () => "Placed",
  held: (cents) => `Reserved for ${euros(cents)}`,
  confirmed: () => "Confirmed",
  paid: () => "Paid",
  undone: () => "Undone",
}

const REASONS = {
  SoldOut: "The shop has too few teapots.",
  CardDeclined: "Your card was declined.",
  Cancelled: "You have cancelled the order.",
  TimedOut: "The reservation has expired.",
}

/** The latest order: its key, and the URLs of its checkout. It survives a reload. */
let order = JSON.parse(sessionStorage.getItem(user))

addEventListener("unhandledrejection", ({ reason }) => (element("problem").textContent = reason.message))
element("product").addEventListener("submit", (event) => void buy(event))
element("confirm").addEventListener("click", () => void post(`/actors/shop/Order/${order.key}/confirm`))
element("cancel").addEventListener("click", () => void post(order.cancelUrl))

if (user !== undefined) {
  element(user).ariaCurrent = "true"
  element("buy").disabled = order !== null
  void showFigures()
  if (order !== null) follow()
}

async function buy(event) {
  event.preventDefault()
  element("buy").disabled = true
  const key = encodeURIComponent(`${user}/${crypto.randomUUID()}`)
  const items = { teapot: element("count").valueAsNumber }
  try {
    order = { key, ...(await post(`/actors/shop/Order/${key}/checkout`, { owner: user, items })) }
  } catch (error) {
    element("buy").disabled = false
    throw error
  }
  sessionStorage.setItem(user, JSON.stringify(order))
  follow()
}

/** Shows the order's events from the first on. After an interruption, the browser resumes the stream by itself. */
function follow() {
  element("order").hidden = false
  for (const id of ["steps", "outcome"]) element(id).replaceChildren()
  const url = `${gateway}/events/shop/Order?key=${order.key}&after=oldest`
  const events = new EventSource(url, { withCredentials: true })
  events.addEventListener("message", ({ data }) => {
    const { status, cents } = JSON.parse(data).event
    element("steps").appendChild(document.createElement("li")).textContent = STEPS[status](cents)
    element("choice").hidden = status !== "held"
    if (status === "held") void showFigures()
    if (status !== "paid" && status !== "undone") return
    events.close()
    void showOutcome().finally(() => (element("buy").disabled = false))
  })
}

async function showOutcome() {
  let run = {}
  while (run.endedMs === undefined) run = await request(order.statusUrl, { headers: { prefer: "wait=30" } })
  await showFigures()
  const { result, error } = run
  element("outcome").textContent = result
    ? `${euros(result.walletCents)} came from your wallet, and ${euros(result.cardCents)} from your card.`
    : `${REASONS[error.code] ?? error.code} You have paid nothing.`
}

async function showFigures() {
  const [{ available }, cents] = await Promise.all([
    request("/actors/shop/Stock/teapot/count"),
    request(`/actors/shop/Wallet/${user}/balance`),
  ])
  element("figures").textContent = `${available} in stock. Your wallet has ${euros(cents)}.`
}

function post(path, args) {
  element("problem").textContent = ""
  return request(path, { method: "POST", body: JSON.stringify(args) })
}

async function request(path, options) {
  const response = await fetch(gateway + path, { ...options, credentials: "include" })
  const body = response.status === 204 ? undefined : await response.json()
  if (!response.ok) throw new Error(body.detail)
  return body
}
