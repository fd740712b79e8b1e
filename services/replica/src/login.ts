import type { HostOptions } from "lockstep"
import type { ReplicaConfig } from "./config.ts"

const PLAIN_SETTINGS = [
  "user",
  "password",
  "passwordFile",
  "credsFile",
  "keyFile",
  "jetStreamDomain",
] as const

/** Returns the options of `host()` that say how to log in and where JetStream is. */
export function loginOptionsOf(
  config: ReplicaConfig,
): Pick<HostOptions, (typeof PLAIN_SETTINGS)[number] | "tls"> {
  const { tlsCaFile, tlsCertFile, tlsKeyFile } = config
  const tls = {
    ...(config.tls !== undefined && { handshakeFirst: config.tls === "handshake-first" }),
    ...(tlsCaFile !== undefined && { caFile: tlsCaFile }),
    ...(tlsCertFile !== undefined && { certFile: tlsCertFile }),
    ...(tlsKeyFile !== undefined && { keyFile: tlsKeyFile }),
  }
  return {
    ...Object.fromEntries(
      PLAIN_SETTINGS.flatMap((name) => (config[name] === undefined ? [] : [[name, config[name]]])),
    ),
    ...(Object.keys(tls).length > 0 && { tls }),
  }
}
