/** Trusted HTML. A class, so that no value parsed from JSON can be mistaken for it. */
export class Markup {
  readonly source: string

  constructor(source: string) {
    this.source = source
  }
}

/** A part of a page. Strings are escaped, and `false` and `undefined` are left out. */
export type Content = Markup | string | number | false | undefined | ReadonlyArray<Content>

/** Template tag for HTML. Escapes every interpolated value that is not already `Markup`. */
export function markup(raw: TemplateStringsArray, ...values: ReadonlyArray<Content>): Markup {
  return new Markup(String.raw({ raw }, ...values.map(sourceOf)))
}

function sourceOf(content: Content): string {
  if (content instanceof Markup) return content.source
  if (content === false || content === undefined) return ""
  if (Array.isArray(content)) return content.map(sourceOf).join("")
  // oxlint-disable-next-line typescript/no-base-to-string -- a faulty replica may send any value
  return String(content)
    .replaceAll(/(?![\t\n\r])[\p{Cc}\p{Bidi_Control}]/gu, escapeSequenceOf)
    .replaceAll(/[&<>"']/g, (sign) => `&#${sign.codePointAt(0)};`)
}

/** Control characters are invisible, or reorder the text around them, so that one key could pose as another. */
function escapeSequenceOf(character: string): string {
  return `\\u${(character.codePointAt(0) ?? 0).toString(16).padStart(4, "0")}`
}
