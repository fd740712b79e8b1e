import type { Authorization, GatewayTarget } from "lockstep/gateway"

/**
 * Decides which actors a shopper may reach: the stock, the wallet of the shopper's name, and the orders under `name/`.
 * The classes' `allow` options decide which methods.
 */
export async function authorizeShopper(
  user: string | undefined,
  target: GatewayTarget,
): Promise<Authorization> {
  if (user === undefined) return { refuse: 401 }
  return (await isAllowed(user, target)) ? { caller: "web", user } : { refuse: 403 }
}

async function isAllowed(user: string, target: GatewayTarget): Promise<boolean> {
  if (target.class === "shop/Stock") return true
  if (target.class === "shop/Wallet") return target.key === user
  if (target.class !== "shop/Order" || target.key?.startsWith(`${user}/`) !== true) return false
  // The first argument of a checkout names the wallet that pays.
  return target.kind !== "call" || target.method !== "checkout" || (await target.args())[0] === user
}
