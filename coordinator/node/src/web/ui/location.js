// The state of the page in its URL, as `#GROUP?NAME=VALUE`, so that a link shows the same view.

function parts() {
  const [group, query = ""] = location.hash.slice(1).split(/\?(.*)/s);
  return { group, options: new URLSearchParams(query) };
}

export function groupName() {
  return new URLSearchParams(`group=${parts().group}`).get("group") ?? "";
}

/** @param {string} name */
export function option(name) {
  return parts().options.get(name) ?? "";
}

/**
 * Changes the URL without a navigation.
 * @param {Record<string, string>} changes An empty value removes the option.
 */
export function setOptions(changes) {
  const { group, options } = parts();
  for (const [name, value] of Object.entries(changes)) {
    if (value) options.set(name, value);
    else options.delete(name);
  }

  const query = options.toString().replaceAll("%2F", "/");
  const hash = query ? `#${group}?${query}` : `#${group}`;
  if (hash !== (location.hash || "#")) history.replaceState(null, "", hash);
}
