// Keeps the page up to date. The server sends the blocks that have changed, and then an event `page`.

const SILENCE_MS = 6000;
const RETRY_MS = 250;

const [main, lost, at, search] = ["main", "lost", "at", "search"].map((id) => document.getElementById(id));
const pending = new Map();
let shownAt = at.textContent.replace("As of ", "");
let stream, timer, failures = 0;

// Changes as little as possible, so that focus and scrolling stay where they are.
function morph(old, wanted) {
  const children = [...wanted.childNodes];
  while (old.childNodes.length > children.length) old.lastChild.remove();
  children.forEach((child, n) => {
    const before = old.childNodes[n];
    if (!before) old.append(child);
    // A link with the focus must not turn into one to something else.
    else if (before.nodeName !== child.nodeName || before.getAttribute?.("href") !== child.getAttribute?.("href")) before.replaceWith(child);
    else if (before.isEqualNode(child)) return;
    else if (child.nodeType === Node.TEXT_NODE) before.data = child.data;
    else {
      for (const name of before.getAttributeNames()) if (name !== "open" && !child.hasAttribute(name)) before.removeAttribute(name);
      for (const { name, value } of child.attributes) before.setAttribute(name, value);
      morph(before, child);
    }
  });
}

// Output stands still while someone selects it or scrolls back in it.
function isBeingRead(block) {
  const output = block.querySelector(".output");
  const selection = getSelection();
  return output && (output.scrollTop < -8 || (!selection.isCollapsed && output.contains(selection.anchorNode)));
}

function show([blocks, title, time]) {
  while (main.children.length > blocks) main.lastChild.remove();
  while (main.children.length < blocks) main.append(document.createElement("div"));
  for (const [n, html] of pending) {
    if (n < blocks && main.children[n].classList.toggle("paused", Boolean(isBeingRead(main.children[n])))) continue;
    if (n < blocks) morph(main.children[n], Object.assign(document.createElement("template"), { innerHTML: html }).content);
    pending.delete(n);
  }
  [document.title, shownAt, failures] = [title, time, 0];
  at.textContent = `Live, ${time}`;
  lost.textContent = "";
}

// The title of a tab must not say "all well" when nobody checks that.
function standStill(title) {
  document.title = title;
  at.textContent = `As of ${shownAt}`;
}

function lose(why) {
  const text = `No connection to the supervisor. This page is from ${shownAt}. Trying again. ${why}`;
  if (lost.textContent !== text) lost.textContent = text;
  standStill("No connection · wardkeep");
}

function after(ms, action) {
  clearTimeout(timer);
  timer = setTimeout(action, ms);
}

function expectNews() {
  after(SILENCE_MS, () => {
    lose("");
    connect();
  });
}

function connect() {
  stream?.close();
  clearTimeout(timer);
  // Browsers allow only six connections to a site.
  if (document.hidden) return standStill("wardkeep");
  stream = new EventSource(location.href);
  const handlers = { block: ([n, html]) => pending.set(n, html), page: show, lost: (why) => lose(`(${why})`) };
  for (const [name, handle] of Object.entries(handlers)) {
    stream.addEventListener(name, (event) => {
      handle(JSON.parse(event.data));
      expectNews();
    });
  }
  stream.onerror = () => {
    stream.close();
    // The server closes each connection after a while, so one failure means nothing.
    if (failures++ > 0 && !lost.textContent) lose("");
    after(failures < 40 ? RETRY_MS : 3 * RETRY_MS, connect);
  };
  expectNews();
}

if ("live" in document.body.dataset) {
  document.addEventListener("visibilitychange", connect);
  connect();
}

document.addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.target.matches("input")) return;
  event.preventDefault();
  search.focus();
});
