/** Releases resources in the reverse order of their acquisition. It stands in for a built-in class that Node 22 lacks. */
export class ResourceStack implements AsyncDisposable {
  readonly #resources: Array<Disposable | AsyncDisposable> = []

  use<Resource extends Disposable | AsyncDisposable>(resource: Resource): Resource {
    this.#resources.push(resource)
    return resource
  }

  defer(release: () => Promise<void>): void {
    this.use({ [Symbol.asyncDispose]: release })
  }

  /** Releases all resources, even if some fail. Later calls do nothing. */
  readonly release = (): Promise<void> => releaseAll(this.#resources.splice(0))

  readonly [Symbol.asyncDispose] = this.release
}

async function releaseAll([first, ...later]: ReadonlyArray<Disposable | AsyncDisposable>): Promise<void> {
  await using _ = first
  if (later.length > 0) await releaseAll(later)
}
