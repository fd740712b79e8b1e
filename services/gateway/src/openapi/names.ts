/** Chooses identifiers that stay distinct when a code generator changes their case and separators. */
export class Names {
  readonly #classes: ReadonlyMap<string, string>
  readonly #operations = new Set<string>()

  /** A class is named after its last segment, unless another class has the same. */
  constructor(classNames: ReadonlyArray<string>) {
    const byShort = Map.groupBy(classNames, (name) => shortOf(name).toLowerCase())
    const taken = new Set<string>()
    this.#classes = new Map(
      classNames.map((name) => {
        const isAlone = byShort.get(shortOf(name).toLowerCase())?.length === 1
        return [name, claim(isAlone ? shortOf(name) : pascalCase(name), taken)]
      }),
    )
  }

  /** Returns a name such as `Wallet` for `shop/Wallet`. */
  ofClass(className: string): string {
    return this.#classes.get(className) ?? pascalCase(className)
  }

  /** Returns a new operation id from its words, such as `walletTopUp`. */
  newOperation(...words: ReadonlyArray<string>): string {
    const name = pascalCase(words.join(" "))
    return claim(name.charAt(0).toLowerCase() + name.slice(1), this.#operations)
  }
}

/** Returns the last segment of a class's name that has a letter, as an identifier. */
function shortOf(name: string): string {
  return pascalCase(/[A-Za-z][^/]*(?=[^A-Za-z]*$)/.exec(name)?.[0] ?? name)
}

export function pascalCase(text: string): string {
  return text
    .split(/[^A-Za-z0-9]+/)
    .map((word) => word.charAt(0).toUpperCase() + word.slice(1))
    .join("")
}

/** Returns the name and suffix, with a number between them if `taken` has them in any case. Adds the result to `taken`. */
export function claim(name: string, taken: Set<string>, suffix = ""): string {
  let unique = name + suffix
  for (let count = 2; taken.has(unique.toLowerCase()); count++) unique = `${name}${count}${suffix}`
  taken.add(unique.toLowerCase())
  return unique
}
