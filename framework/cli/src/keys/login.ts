import type { ConnectionOptions } from "@lockstep/nats"
import { tlsModeOf, usesClientCertificates } from "../manifest/existing-cluster.ts"
import { caCertificatePath, type KeyHolder, keyFilePathOf, type Manifest } from "../manifest/manifest.ts"

/** The connection options of one holder, without the servers' addresses. They contain no secret. */
export type HolderLogin = Omit<ConnectionOptions, "servers" | "name" | "key" | "password"> & {
  readonly keyFile: string
}

/** Where a process finds its key and the CA certificate. Its other login files lie beside the key. */
export interface LoginPaths {
  readonly key: string
  readonly ca: string | undefined
}

/**
 * Returns the paths of a holder's own files: its key first, then whatever an existing cluster's login needs.
 * All are secret. A process needs them in one folder, under the same base names.
 */
export function loginFilesOf(manifest: Manifest, holder: KeyHolder): ReadonlyArray<string> {
  const { keyFile, credsFile, passwordFile, tls } = loginOf(manifest, holder)
  return [keyFile, credsFile, passwordFile, tls?.certFile, tls?.keyFile].filter((file) => file !== undefined)
}

/** Whether a key or login file must be kept from other users, images and version control. */
export function isSecretFile(path: string): boolean {
  return SECRET_FILE_PATTERNS.some((pattern) => path.endsWith(pattern.slice(1)))
}

/** Glob patterns for the files that {@link isSecretFile} accepts. */
export const SECRET_FILE_PATTERNS = ["*.key", "*.creds", "*.password", "*.token", "*.secret"] as const

/** Returns a holder's connection options. `paths` defaults to the files on this machine. */
export function loginOf(
  manifest: Manifest,
  holder: KeyHolder,
  paths: LoginPaths = { key: keyFilePathOf(manifest, holder, "key"), ca: caCertificatePath(manifest) },
): HolderLogin {
  const { login = "key", domain } = manifest.existingCluster ?? {}
  const beside = (extension: string): string => `${paths.key.replace(/\.key$/, "")}.${extension}`
  const mode = tlsModeOf(manifest)
  const tls = {
    ...(manifest.tls !== undefined && paths.ca !== undefined && { caFile: paths.ca }),
    ...(usesClientCertificates(manifest) && { certFile: beside("tls.crt"), keyFile: beside("tls.key") }),
    ...(mode === "handshake-first" && { handshakeFirst: true }),
  }
  return {
    keyFile: paths.key,
    ...(login === "creds" && { credsFile: beside("creds") }),
    ...((login === "password" || login === "certificate") && { user: userNameOf(manifest, holder) }),
    ...(login === "password" && { passwordFile: beside("password") }),
    ...(mode !== "off" && { tls }),
    ...(domain !== undefined && { jetStreamDomain: domain }),
  }
}

/** Returns the name of a holder's user on an existing cluster. */
export function userNameOf({ group, existingCluster }: Manifest, holder: KeyHolder): string {
  return (existingCluster?.user ?? `${group}-{holder}`).split("{holder}").join(holder)
}

/** Returns the environment variables with which the replica program and `fromEnvironment` use a login. */
export function loginEnvironmentOf({ tls, ...login }: HolderLogin): Record<string, string> {
  const variables = {
    LOCKSTEP_KEY_FILE: login.keyFile,
    LOCKSTEP_CREDS_FILE: login.credsFile,
    LOCKSTEP_USER: login.user,
    LOCKSTEP_PASSWORD_FILE: login.passwordFile,
    LOCKSTEP_JETSTREAM_DOMAIN: login.jetStreamDomain,
    LOCKSTEP_TLS: tls?.handshakeFirst
      ? "handshake-first"
      : tls && tls.caFile === undefined
        ? "on"
        : undefined,
    LOCKSTEP_TLS_CA_FILE: tls?.caFile,
    LOCKSTEP_TLS_CERT_FILE: tls?.certFile,
    LOCKSTEP_TLS_KEY_FILE: tls?.keyFile,
  }
  return Object.fromEntries(
    Object.entries(variables).flatMap(([name, value]) => (value === undefined ? [] : [[name, value]])),
  )
}
