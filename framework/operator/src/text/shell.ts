/** Returns the flags that a suggested command needs to reach the same deployment, with a leading space. */
export function flagsOf({
  manifest,
  servers,
}: {
  readonly manifest: string
  readonly servers: string | undefined
}): string {
  if (servers !== undefined) return ` --servers ${quoteForShell(servers)}`
  return manifest === "lockstep.yaml" ? "" : ` --manifest ${quoteForShell(manifest)}`
}

/** Quotes an argument for a POSIX shell, unless it needs no quotes. */
export function quoteForShell(word: string): string {
  return /^[\w./:,@=-]+$/.test(word) ? word : `'${word.replaceAll("'", String.raw`'\''`)}'`
}
