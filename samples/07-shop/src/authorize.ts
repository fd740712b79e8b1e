import type { Authorization, GatewayTarget } from "lockstep/gateway"

/** Decides a shopper's request. A shopper owns the wallet of that name, and the orders under `name/`. */
export async function authorizeShopper(
  user: string | undefined,
  target: GatewayTarget,
): Promise<Authorization> {
  if (user === undefined) return { refuse: 401 }
  return (await isAllowed(user, target)) ? { caller: "web", user } : { refuse: 403 }
}

async function isAllowed(user: string, target: GatewayTarget): Promise<boolean> {
  const method = target.kind === "call" ? target.method : undefined
  if (target.class === "shop/Stock") return method === "count"
  if (target.class === "shop/Wallet") return method === "balance" && target.key === user
  if (target.class !== "shop/Order" || target.key?.startsWith(`${user}/`) !== true) return false
  if (target.kind !== "call") return true // the order's events and runs
  // The first argument of a checkout names the wallet that pays.
  if (method === "checkout") return (await target.args())[0] === user
  return method === "confirm" || method === "getStatus"
}
