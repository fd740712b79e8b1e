/** Returns the flags that a suggested command needs to reach the same deployment, with a leading space. */
export function flagsOf({
  manifest,
  servers,
}: {
  readonly manifest: string
  readonly servers: string | undefined
}): string {
  if (servers !== undefined) return ` --servers ${quote(servers)}`
  return manifest === "lockstep.yaml" ? "" : ` --manifest ${quote(manifest)}`
}

function quote(word: string): string {
  return /^[\w./:,@=-]+$/.test(word) ? word : `'${word.replaceAll("'", String.raw`'\''`)}'`
}
