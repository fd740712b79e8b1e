import { isIP } from "node:net"
import { managesServers } from "./existing-cluster.ts"
import { isLoopback, type Manifest } from "./manifest.ts"

type GatewaySection = NonNullable<Manifest["gateway"]>

/** A manifest that has a gateway, with the default of `gateway.tls` filled in. */
export type GatewayManifest = Manifest & { readonly gateway: GatewaySection & { readonly tls: boolean } }

/** Returns the manifest as a {@link GatewayManifest}, or undefined if it has no gateway. */
export function withGateway<Given extends Manifest>(manifest: Given): (Given & GatewayManifest) | undefined {
  const { gateway } = manifest
  if (gateway === undefined) return undefined
  const tls = gateway.tls ?? !(gateway.behindProxy || isLoopback(listenAddressOf(gateway)))
  return { ...manifest, gateway: { ...gateway, tls } }
}

/** Returns the address on which a gateway listens, outside a container. */
export function listenAddressOf({ listen, hosts }: GatewaySection): string {
  if (listen !== undefined) return listen
  if (hosts.every(isLoopback)) return hosts.find((host) => isIP(host) !== 0) ?? "127.0.0.1"
  return hosts.some((host) => isIP(host) === 6) ? "::" : "0.0.0.0"
}

/** Yields an error message for each setting of the gateway that is unsafe, or conflicts with another setting. */
export function* findGatewayErrors(written: Manifest): Generator<string> {
  const manifest = withGateway(written)
  if (manifest === undefined) return
  const { gateway, callers, placeOf } = manifest
  const known =
    callers.length === 0 ? "the manifest lists no callers" : `expected one of ${callers.join(", ")}`
  for (const [i, name] of gateway.callers.entries())
    if (!callers.includes(name))
      yield `${placeOf("gateway", "callers", i)}: gateway.callers names ${name}, which is not in callers; ${known}`
  for (const list of ["hosts", "callers"] as const)
    for (const [i, name] of gateway[list].entries())
      if (gateway[list].indexOf(name) < i)
        yield `${placeOf("gateway", list, i)}: gateway.${list} lists ${name} twice`
  for (const [method, name] of Object.entries(gateway.webhooks ?? {}))
    if (!/.\../.test(method) || !gateway.callers.includes(name))
      yield `${placeOf("gateway", "webhooks", method)}: gateway.webhooks must map a Class.method to one of gateway.callers; got ${method}: ${name}`
  if (gateway.listen !== undefined && gateway.listen !== "localhost" && isIP(gateway.listen) === 0)
    yield `${placeOf("gateway", "listen")}: gateway.listen must be an IP address of the hosts, such as 127.0.0.1`
  yield* findExposureErrors(manifest, listenAddressOf(gateway))
  const taken = [
    ...(managesServers(manifest) ? manifest.log.servers : []).map((one) => [
      one.host,
      one.port,
      one.routePort,
    ]),
    ...manifest.replicas.map((one) => [one.host, one.healthPort]),
  ]
  for (const host of gateway.hosts)
    if (taken.some((used) => used[0] === host && used.includes(gateway.port)))
      yield `${placeOf("gateway", "port")}: ${host} port ${gateway.port} is used twice: give the gateway another port`
}

/** Yields an error message if a gateway that listens on `address` would receive tokens unencrypted. */
export function* findExposureErrors(
  { gateway, placeOf }: GatewayManifest,
  address: string,
): Generator<string> {
  if (!gateway.tls && !gateway.behindProxy && !isLoopback(address))
    yield `${placeOf("gateway", "tls")}: the gateway would listen on ${address} without TLS, so tokens could be read on the network: set gateway.tls to true, or gateway.behindProxy if a proxy terminates TLS`
}
