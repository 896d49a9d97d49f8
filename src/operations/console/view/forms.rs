//! Fields, forms that change something, and the question before a deletion.

use maud::{Html, html};

use crate::dispatch::FORM_TOKEN;
use crate::link::Link;
use crate::visit::Visit;

/// A labelled input, with a hint below it. Fields in a `.row` stand side by side.
pub(crate) fn field(label: &str, hint: Option<&str>, input: Html) -> Html {
    html! { label.field { span { (label) } (input) @if let Some(hint) = hint { small { (hint) } } } }
}

/// The options are pairs of a value and its label.
pub(crate) fn select(name: &str, options: &[(&str, &str)], chosen: Option<&str>) -> Html {
    html! {
        select name=(name) {
            @for (value, label) in options { option value=(value) selected[chosen == Some(value)] { (label) } }
        }
    }
}

/// A form for a route that changes something. The subject of the change belongs in `action`.
pub(crate) fn post(visit: &Visit, action: &Link, content: Html) -> Html {
    html! {
        form.stack method="post" action=(action) {
            input type="hidden" name=(FORM_TOKEN) value=(visit.session.form_token);
            (content)
        }
    }
}

/// The end of a form: its button, and the way back.
pub(crate) fn submit(label: &str, back: &Link) -> Html {
    html! { .buttons { button.primary { (label) } a.button href=(back) { "Cancel" } } }
}

/// The end of a form that deletes or resets, below what shows its effect.
pub(crate) fn confirm(label: &str, back: &Link) -> Html {
    html! { .buttons { button.danger { (label) } a.button href=(back) { "Cancel" } } }
}
