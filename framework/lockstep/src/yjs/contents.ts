import { applyUpdate, ContentFormat, ContentString, ContentType, Doc, XmlFragment, XmlText } from "yjs"

/** Returns the shared types of a stored document by name, as plain data. */
export function contentsOfUpdates(updates: ReadonlyArray<Uint8Array>): Record<string, unknown> {
  const doc = new Doc()
  doc.transact(() => {
    for (const update of updates) applyUpdate(doc, update)
  })
  return Object.fromEntries([...doc.share.keys()].toSorted().map((name) => [name, contentsOf(doc, name)]))
}

/** Updates do not record the kind of a top-level type, so its items have to tell. */
function contentsOf(doc: Doc, name: string): unknown {
  const type = doc.get(name)
  if (type["_start"] === null) return doc.getMap(name).toJSON()
  for (let item: (typeof type)["_start"] | null = type["_start"]; item !== null; item = item.right) {
    const { content } = item
    if (content instanceof ContentString || content instanceof ContentFormat)
      return doc.getText(name).toJSON()
    if (
      content instanceof ContentType &&
      (content.type instanceof XmlFragment || content.type instanceof XmlText)
    )
      return doc.getXmlFragment(name).toJSON()
  }
  return doc.getArray(name).toJSON()
}
