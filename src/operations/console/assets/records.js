
// Returns a function that turns a series of requests on and off, with the words to show for each. `take` gets
// each answer and a function to stop. The answer to a request from before the last turn is dropped.
function requestLoop({ address, show, take, mayGoOn = () => true }) {
  let run = 0;
  let isOn = false;
  async function switchTo(turnsOn, words) {
    const own = ++run;
    isOn = turnsOn;
    show(isOn, words);
    while (turnsOn && own === run && mayGoOn()) {
      const answer = await load(address());
      if (own === run) await take(answer, (reason) => switchTo(false, reason));
    }
  }
  return (wordsIfOn, wordsIfOff) => switchTo(!isOn, isOn ? wordsIfOff : wordsIfOn);
}

// Follows a topic live. Each answer holds the rows that have arrived, and the address of the next ones.
const FOLLOWED_ROWS_MAX = 200;
const FOLLOW_INTERVAL_MS = 1000;

function showArrived(card, rows) {
  if (rows.length === 0) return;
  const body = card.querySelector("tbody");
  body.prepend(...rows);
  card.querySelector(".records").hidden = false;
  card.querySelector(".empty")?.remove();
  card.querySelector(".pager > span")?.replaceChildren();
  if (body.rows.length <= FOLLOWED_ROWS_MAX) return;
  while (body.rows.length > FOLLOWED_ROWS_MAX) body.lastElementChild.remove();
  // The link to older records would now leave out the rows that were dropped.
  card.querySelector(".pager")?.remove();
}

function offerFollowing(button) {
  function show(follows, words) {
    button.textContent = follows ? "Pause" : "Resume";
    document.getElementById("follow-state").textContent = words;
    const address = new URL(location.href);
    if (follows) address.searchParams.set("follow", "true");
    else address.searchParams.delete("follow");
    history.replaceState(null, "", address);
  }

  async function take(answer, stop) {
    const arrived = answer?.page.getElementById("arrived");
    if (arrived) {
      button.dataset.next = arrived.dataset.next;
      showArrived(button.closest(".card"), [...arrived.rows]);
      // A warning about records that were passed over stays until the next one.
      const gaps = answer.page.getElementById("gaps-since");
      if (gaps.hasChildNodes()) replacePart(document.getElementById("gaps-since"), gaps);
    } else if (answer?.status === 401) {
      return stop("You are logged out. Load the page again to log in.");
    } else if (answer !== null && answer.status < 500) {
      return stop(answer.page.querySelector("[role=alert]")?.textContent ?? "The topic cannot be read.");
    }
    await pause(FOLLOW_INTERVAL_MS);
  }

  const turn = requestLoop({ address: () => button.dataset.next, show, take });
  const toggle = () => turn("Following", "Paused");
  button.hidden = false;
  button.addEventListener("click", toggle);
  if (new URL(location.href).searchParams.has("follow")) toggle();
}

// Takes the rows and the state of one more step of a search into the page.
function showStep(page) {
  const list = document.querySelector(".records");
  const rows = [...page.querySelector(".records tbody").rows];
  list.querySelector("tbody")[list.classList.contains("goes-up") ? "prepend" : "append"](...rows);
  list.hidden &&= rows.length === 0;
  // The way back begins where the first step began.
  const backward = document.querySelector(".pager .backward");
  if (backward) page.querySelector(".pager .backward").replaceWith(backward);
  for (const part of ["#gaps", "#nothing", ".pager"]) document.querySelector(part)?.replaceWith(page.querySelector(part));
  if (!page.getElementById("search-on")) return document.getElementById("progress").replaceChildren();
  // The button stays the same element, so that no click on it is lost.
  document.getElementById("search-on").href = page.getElementById("search-on").getAttribute("href");
  for (const part of ["#progress progress", "#searched"]) document.querySelector(part).replaceWith(page.querySelector(part));
}

// Asks for one step of a search after the other, until it ends or is cancelled.
function offerSearching(link) {
  function show(searches, words) {
    link.textContent = searches ? "Cancel" : "Continue the search";
    document.getElementById("search-state").textContent = words;
  }

  function take(answer, stop) {
    if (answer?.page.getElementById("progress")) showStep(answer.page);
    else stop(answer?.page.querySelector("[role=alert]")?.textContent ?? "The search has failed.");
  }

  const turn = requestLoop({ address: () => link.href, show, take, mayGoOn: () => link.isConnected });
  link.addEventListener("click", (event) => {
    event.preventDefault();
    turn("Searching.", "The search was cancelled.");
  });
  link.click();
}

// The clipboard's own interface is missing on a page without TLS, unless that is on this machine.
async function copy(button) {
  const payload = button.closest(".card").querySelector(".payload");
  const field = Object.assign(document.createElement("textarea"), { value: payload.textContent });
  try {
    await navigator.clipboard.writeText(field.value);
  } catch {
    button.after(field);
    field.select();
    document.execCommand("copy");
    field.remove();
  }
  button.textContent = "Copied";
  setTimeout(() => (button.textContent = "Copy"), 2000);
}

addEventListener("click", ({ target }) => {
  if (target.matches("button.fold")) target.ariaExpanded = String(target.ariaExpanded === "false");
  if (target.matches("button.copy")) copy(target);
});

addEventListener("DOMContentLoaded", () => {
  const [button, link] = ["follow", "search-on"].map((id) => document.getElementById(id));
  if (button) offerFollowing(button);
  if (link) offerSearching(link);
  for (const each of document.querySelectorAll("button.copy")) each.hidden = false;
});
