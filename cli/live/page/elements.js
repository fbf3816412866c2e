// Builds elements. Text from servers only ever becomes text nodes and attribute values.

export const byId = (id) => document.getElementById(id);

export function fill(node, { style = {}, ...attributes }, children = []) {
  for (const [name, value] of Object.entries(attributes)) if (value != null) node.setAttribute(name, value);
  for (const [name, value] of Object.entries(style)) node.style.setProperty(name, value);
  node.append(...children);
  return node;
}

export const element = (tag, attributes = {}, ...children) => fill(document.createElement(tag), attributes, children);
export const shape = (tag, attributes, ...children) =>
  fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
export const show = (id, ...children) => patch(byId(id), element("div", {}, ...children.flat(2)));
export const pill = (text, tone) => element("span", { class: `pill ${tone}` }, text);
export const term = ([name, value]) => [element("dt", {}, name), element("dd", {}, value)];

// Changes only what differs, so that an update keeps the focus, selected text and open problems.
function patch(target, source) {
  const wanted = [...source.childNodes];
  wanted.forEach((fresh, index) => {
    const old = target.childNodes[index];
    if (!old) target.append(fresh);
    else if (old.isEqualNode(fresh)) return;
    else if (old.nodeName !== fresh.nodeName || old.nodeType === Node.TEXT_NODE) old.replaceWith(fresh);
    else {
      for (const name of new Set([...old.getAttributeNames(), ...fresh.getAttributeNames()])) {
        if (name === "style") old.style.cssText = fresh.style.cssText;
        else if (fresh.hasAttribute(name)) old.setAttribute(name, fresh.getAttribute(name));
        else if (name !== "open") old.removeAttribute(name);
      }
      patch(old, fresh);
    }
  });
  while (target.childNodes.length > wanted.length) target.lastChild.remove();
}
