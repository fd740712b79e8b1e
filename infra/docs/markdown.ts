/** Returns a Markdown table. Columns whose cells are all empty are left out. */
export function table(header: ReadonlyArray<string>, rows: ReadonlyArray<ReadonlyArray<string>>): string {
  if (rows.length === 0) return ""
  const isUsed = (_: string, column: number): boolean => rows.some((row) => row[column] !== "")
  return [header, header.map(() => "---"), ...rows]
    .map((row) => row.filter(isUsed).map((cell) => cell.replaceAll("|", "\\|").replaceAll(/\s+/g, " ")))
    .map((cells) => `| ${cells.join(" | ")} |`)
    .join("\n")
}

export function code(text: string): string {
  return `\`${text}\``
}

/** Fences a signature. The test of the examples skips blocks that are marked like this. */
export function signatureBlock(signature: string): string {
  return `\`\`\`ts signature\n${signature}\n\`\`\``
}

/** Joins the blocks that are not empty. */
export function paragraphs(blocks: ReadonlyArray<string>): string {
  return blocks.filter((block) => block !== "").join("\n\n")
}

/** Splits "Default: …" off a description, for a table's own column. */
export function splitDefault(doc: string): { readonly description: string; readonly value: string } {
  const [sentence = "", value = "", reason] =
    /\s*Default:\s+([^]+?)(,\s+because[^]+?)?\.(?=\s+[A-Z`]|$)/.exec(doc) ?? []
  return { description: reason === undefined ? doc.replace(sentence, "") : doc, value }
}
