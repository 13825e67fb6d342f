//! Builds the controls of a form from a schema and a draft.

use argosy_model::catalog::Operation;
use argosy_model::schema::{is_allow_list, is_filter_list, properties, variant};

use super::draft::{self, Control, alternative_name, alternatives, has_switch, plain_text, shown_text};
use super::drop_zone::{self, DropZone};
use super::labels::{choice_label, default_label, event_groups, field_label, hint, noun, quote_labels_in_error};
use super::layout;
use crate::html::{ValueExt, capitalize};
use crate::prelude::*;

/// The label and the operations of each choice in a table of permissions.
pub const PRESETS: [(&str, &str); 5] = [
    ("List only", "list"),
    ("Upload only", "list write rename"),
    ("Download only", "read list"),
    ("Download and delete", "read list delete"),
    (
        "Full",
        "read list write overwrite append rename delete mkdir rmdir set-attributes",
    ),
];

/// The fields of a form that are shown together.
pub struct Tab<'a> {
    /// Empty if the form has no other tab.
    pub label: &'static str,
    /// The group of its fields.
    pub content: Widget<'a>,
}

/// One control, or a group of them.
#[derive(Template)]
#[template(path = "resources/widget.html")]
pub struct Widget<'a> {
    /// The URL to which the form is posted.
    action: &'a str,
    control: Control,
    /// The name and ID of the control.
    path: String,
    label: String,
    /// The description, in which code is between backticks.
    help: String,
    text: String,
    placeholder: String,
    choices: Vec<Choice>,
    /// The kind of object that the text names.
    picker: Option<Kind>,
    /// Whether the administrator can create such an object.
    can_create: bool,
    /// The ID of the control with the storage, if the text is a folder on it.
    storage_input: Option<String>,
    /// Whether a list or group that can be absent is present.
    switch: Option<bool>,
    /// Whether an allow list is `any`.
    any: Option<bool>,
    /// The entries of a list, or the main fields of a group.
    children: Vec<Self>,
    /// The fields of a group under "More options".
    advanced: Vec<Self>,
    /// The nested groups that are folded away, each under its own label.
    sections: Vec<Self>,
    error: String,
    is_required: bool,
    is_multiline: bool,
    /// Whether the value is not the default, or has an error. Such a field is never folded away.
    is_set: bool,
    /// Whether the widget is an entry of a list, and so needs no visible label.
    is_entry: bool,
    /// Whether a change selects other controls.
    redraws: bool,
    /// Whether it is a main field under "More options", which stays on the first tab.
    is_folded: bool,
    /// The files that it takes, if it is a drop zone.
    accepts: Option<String>,
}

struct Choice {
    value: String,
    label: String,
    is_selected: bool,
    /// The heading of a group that starts with this choice.
    heading: Option<&'static str>,
}

impl Widget<'_> {
    /// Removes the control that chooses the type of the object, which a form asks for first.
    pub fn take_type(&mut self) -> Option<Self> {
        match self
            .children
            .iter()
            .position(|child| child.is_among("type action.type"))
        {
            Some(index) => Some(self.children.remove(index)),
            None => self.children.iter_mut().find_map(Self::take_type),
        }
    }

    fn drop_zone(&self) -> Option<DropZone> {
        let accepts = self.accepts.as_deref()?;
        let mut zone = drop_zone::field(&self.label, &self.path, accepts, &self.help.replace('`', ""));
        zone.error = crate::html::sentence(&self.error);
        zone.is_secret = self.control == Control::Secret;
        zone.is_stored = zone.is_secret && !self.placeholder.is_empty();
        Some(zone.with_text(&self.text))
    }

    /// Returns what one entry of a list is called.
    fn entry_noun(&self) -> String {
        let plural = noun(&self.label);
        match plural.strip_suffix("ies") {
            Some(stem) => format!("{stem}y"),
            None => plural.strip_suffix('s').unwrap_or("entry").to_owned(),
        }
    }

    /// Returns whether the widget or a part of it shows an error.
    pub fn has_error(&self) -> bool {
        !self.error.is_empty() || self.parts().any(Self::has_error)
    }

    fn parts(&self) -> impl Iterator<Item = &Self> {
        self.children.iter().chain(&self.advanced).chain(&self.sections)
    }

    fn name(&self) -> &str {
        self.path.rsplit('.').next().unwrap_or_default()
    }

    /// Returns whether its path within the spec is one of the words in `fields`.
    fn is_among(&self, fields: &str) -> bool {
        fields
            .split(' ')
            .any(|path| self.path.strip_prefix("spec.") == Some(path))
    }

    /// Returns whether this content of a tab has the top-level field in which the dotted `path` starts.
    pub fn has_field(&self, path: &str) -> bool {
        let name = path.split('.').next().unwrap_or_default();
        let mut fields = self.children.iter().chain(&self.advanced).chain(&self.sections);
        fields.any(|field| field.is_among(name))
    }

    fn has_advanced_values(&self) -> bool {
        self.advanced.iter().any(|widget| widget.is_set)
    }
}

/// Builds the widgets of one form.
pub struct Builder<'a> {
    /// The URL to which the form is posted.
    pub action: &'a str,
    /// Whether the object exists.
    pub exists: bool,
    /// Its kind.
    pub kind: Kind,
    /// The request, which says whether to mention tenants.
    pub ctx: &'a Context,
    /// The API's objection to the form, until a widget has taken it.
    pub error: Option<Error>,
}

impl<'a> Builder<'a> {
    /// Returns the widgets for a whole spec.
    pub fn build(&mut self, schema: &Value, spec: &Value) -> Vec<Tab<'a>> {
        let mut root = self.widget(schema, spec, "spec", String::new());
        let mut tabs = Vec::new();
        root.help.clear();

        let mut add = |label, children: Vec<_>| {
            tabs.extend((!children.is_empty()).then(|| Tab {
                label,
                content: Widget {
                    children,
                    ..self.empty(Control::Group, "spec", String::new())
                },
            }))
        };

        let Some(((label, _), others)) = layout::tabs(self.kind).split_first() else {
            return vec![Tab {
                label: "",
                content: root,
            }];
        };

        // A nested field with a tab of its own leaves its group.
        let mut nested = Vec::new();
        for group in &mut root.children {
            let has_tab = |child: &mut Widget<'a>| others.iter().any(|(_, fields)| child.is_among(fields));
            nested.extend(group.children.extract_if(.., has_tab));
        }
        root.children.append(&mut nested);

        for (label, fields) in others {
            add(
                label,
                root.children.extract_if(.., |child| child.is_among(fields)).collect(),
            );
        }
        add(
            "Advanced",
            root.advanced
                .extract_if(.., |child| !child.is_folded)
                .chain(root.sections.drain(..))
                .collect(),
        );

        tabs.insert(0, Tab { label, content: root });
        tabs
    }

    fn empty(&self, control: Control, path: &str, label: String) -> Widget<'a> {
        Widget {
            action: self.action,
            control,
            path: path.to_owned(),
            label,
            help: String::new(),
            text: String::new(),
            placeholder: String::new(),
            choices: Vec::new(),
            picker: None,
            can_create: false,
            storage_input: None,
            switch: None,
            any: None,
            children: Vec::new(),
            advanced: Vec::new(),
            sections: Vec::new(),
            error: String::new(),
            is_required: false,
            is_multiline: false,
            is_set: false,
            is_entry: false,
            redraws: false,
            is_folded: false,
            accepts: None,
        }
    }

    fn widget(&mut self, schema: &Value, value: &Value, path: &str, label: String) -> Widget<'a> {
        let mut widget = self.empty(Control::of(schema), path, label);
        widget.help = hint(&schema.text("description"), &widget.label);
        widget.is_required = schema.flag("x-required");
        widget.switch = has_switch(schema).then_some(!value.is_null());
        let is_undecided = value.is_null() && schema.flag("x-explicit");
        widget.any = is_allow_list(schema).then_some(!value.is_array() && !is_undecided);
        widget.accepts = schema["x-drop"].as_str().map(str::to_owned);
        widget.is_folded = schema.flag("x-folded") && !widget.is_required;
        let is_blank = [Value::Null, json!(""), json!([]), json!([""]), json!({})].contains(value);
        // An empty filter selects everything, so it needs the checkbox only if the API has refused to empty it.
        let is_refused = self.error.as_ref().is_some_and(|error| error.field() == path);
        if is_filter_list(schema) && (!is_blank || is_refused) {
            widget.any = Some(value.is_string());
        }
        widget.is_set = !is_blank && *value != schema["default"] && (*value != false || !schema["default"].is_null());
        match widget.control {
            _ if widget.switch == Some(false) || widget.any == Some(true) => {}
            Control::Group => self.add_fields(&mut widget, schema, value),
            Control::Union => self.add_alternative(&mut widget, schema, value),
            Control::Rows | Control::Map => self.add_entries(&mut widget, schema, value),
            _ => describe_input(&mut widget, schema, value),
        }
        if schema["format"] == "date-time" {
            widget.help += &format!(" In {}.", self.ctx.zone_name());
            if let Ok(time) = widget.text.parse::<jiff::Timestamp>() {
                widget.text = time.display_with_offset(self.ctx.zone.to_offset(time)).to_string();
            }
        }
        widget.can_create = widget.picker.is_some_and(|kind| self.ctx.can_write(kind));
        // Nested widgets come first, so the most specific one takes the error.
        if let Some(error) = self.error.take_if(|error| concerns(error, &widget)) {
            let subject = match error.field().as_str() {
                "spec" => "The form".to_owned(),
                field if field == path => widget.label.clone(),
                field => field_label(&field.replacen("spec", self.kind.as_str(), 1)),
            };
            let message = crate::html::prose(error.with_subject(&subject));
            let typed = [
                self.ctx.form.get("name"),
                if widget.control == Control::Text {
                    &widget.text
                } else {
                    ""
                },
            ];
            widget.error = capitalize(quote_labels_in_error(&message, self.kind, &typed));
        }

        // The entries of a list have no defaults of their own.
        let has_set_part =
            !(value.is_array() && *value == schema["default"]) && widget.parts().any(|child| child.is_set);
        widget.is_set |= !widget.error.is_empty() || widget.switch == Some(true) || has_set_part;
        widget.is_set |= widget.any == Some(false);
        widget
    }

    fn add_fields(&mut self, group: &mut Widget<'a>, schema: &Value, value: &Value) {
        let is_shown = |field: &Value| !field.flag("x-hidden") && !field.flag("x-omitted") && field["const"].is_null();
        let mut fields: Vec<_> = properties(schema).filter(|(_, field)| is_shown(field)).collect();
        let rank = |field: &Value| field["x-rank"].as_u64();
        let has_main_fields = fields.iter().any(|(_, field)| rank(field).is_some());
        fields.sort_by_key(|(_, field)| rank(field).map_or((!field.flag("x-required"), 0), |rank| (false, rank + 1)));

        group.is_set = false;
        for (name, field) in fields {
            // The title of a struct is a heading that was written for it.
            let label = field["x-label"]
                .as_str()
                .or(field["title"].as_str())
                .map_or_else(|| default_label(name), str::to_owned);
            let mut widget = self.widget(field, &value[name], &format!("{}.{name}", group.path), label);

            let is_folder = matches!(name.as_str(), "folder" | "path")
                && (name == "folder" || schema["properties"]["folder"].is_null());
            widget.storage_input =
                (is_folder && schema["properties"]["storage"].is_object()).then(|| format!("{}.storage", group.path));
            widget.redraws = widget.path == "spec.type" || field.flag("x-redraws");
            widget.is_multiline |= name == "key" && widget.picker.is_none();

            if widget.control == Control::Secret && !field.flag("x-import") {
                let is_stored = value[format!("{name}_set")] == true || (self.exists && widget.is_required);
                widget.is_set |= is_stored;
                widget.placeholder = if is_stored {
                    "Set. Enter a new value to replace it."
                } else {
                    ""
                }
                .to_owned();
            }

            let is_about_tenants = matches!(name.as_str(), "tenant" | "tenants");
            widget
                .choices
                .retain(|choice| choice.value != "tenant" || self.ctx.has_tenants);
            let is_off = field["x-needs"].as_str().is_some_and(|switch| !value.flag(switch));

            let place = match widget.control {
                _ if is_about_tenants && !self.ctx.chooses_tenant() && widget.error.is_empty() => continue,
                _ if !self.ctx.has_tenants && widget.help.contains("tenant") && !widget.is_set => continue,
                _ if is_about_tenants => &mut group.children,
                // A value that is set stays visible, so that it can be removed.
                _ if (is_off || field.flag("x-unused")) && !widget.is_set => continue,
                _ if widget.is_folded => &mut group.advanced,
                _ if !has_main_fields || widget.is_required || rank(field).is_some() => &mut group.children,
                Control::Group if widget.switch.is_none() => &mut group.sections,
                _ => &mut group.advanced,
            };
            place.push(widget);
        }
    }

    fn add_alternative(&mut self, group: &mut Widget<'a>, schema: &Value, value: &Value) {
        let chosen = variant(schema, value);
        let alternatives = alternatives(schema);
        group.control = Control::Group;

        if alternatives.len() > 1 {
            let mut select = self.empty(
                Control::Select,
                &draft::selector(schema, &group.path),
                "Type".to_owned(),
            );
            let choice = |(name, variant): &(&str, &Value)| {
                choice(name, &variant["description"], alternative_name(chosen) == Some(*name))
            };
            select.choices = alternatives.iter().map(choice).collect();
            select.redraws = true;
            group.children.push(select);
        }

        match Control::of(chosen) {
            Control::Group => self.add_fields(group, chosen, value),
            Control::Union => {}
            _ => {
                let input = self.widget(chosen, value, &group.path, choice_label(&chosen.text("format")));
                group.children.push(input);
            }
        }
    }

    fn add_entries(&mut self, list: &mut Widget<'a>, schema: &Value, value: &Value) {
        let parent = list.path.clone();
        let noun = capitalize(list.entry_noun());
        let place = |index: usize| (format!("{parent}.{index}"), format!("{noun} {}", index + 1));
        for (index, item) in value.items("").iter().enumerate() {
            let (path, label) = place(index);
            let mut entry = self.widget(&schema["items"], item, &path, label);
            entry.is_multiline |= schema.flag("x-verbatim");
            entry.is_entry = true;
            entry.help.clear();
            list.children.push(entry);
        }
        for (index, (key, item)) in value.as_object().into_iter().flatten().enumerate() {
            let (path, label) = place(index);
            let mut name = self.empty(Control::Text, &format!("{path}.$key"), "Name".to_owned());
            name.text.clone_from(key);
            let mut entry = self.empty(Control::Group, &path, label);
            entry.children = vec![
                name,
                self.widget(&schema["additionalProperties"], item, &path, "Value".to_owned()),
            ];
            list.children.push(entry);
        }
    }
}

/// Returns whether `error` is about the value of `widget` or a part of it.
fn concerns(error: &Error, widget: &Widget<'_>) -> bool {
    let field = error.field();
    let missing = error.members.refers_to.as_ref();
    let is_within = field
        .strip_prefix(&widget.path)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
    let is_missing = |kind: Kind| missing.is_some_and(|key| key.kind == kind && key.name.as_str() == widget.text);
    is_within || widget.picker.is_some_and(is_missing) || (widget.path == "spec" && field != "name")
}

fn describe_input(widget: &mut Widget<'_>, schema: &Value, value: &Value) {
    widget.text = shown_text(schema, value);
    widget.picker = schema["x-ref"].as_str().and_then(Kind::parse);
    widget.is_multiline = schema.flag("x-multiline") || schema.flag("x-verbatim") || widget.text.contains('\n');

    let example = match schema["format"].as_str() {
        _ if schema["items"]["format"] == "name-pattern" => "One per line, such as *.csv or /^REGEX$/",
        _ if widget.control == Control::Lines => "One per line",
        _ if widget.picker.is_some() => "Choose or search",
        Some("duration") => "Such as 90s, 10m or 30d",
        Some("size") => "Such as 500MB or 5GiB",
        Some("date-time") => "Such as 2030-12-31",
        Some("network") => "Such as 192.0.2.0/24",
        Some("glob") => "Such as *.csv",
        Some("http-url") => "https://",
        _ => "",
    };
    let default =
        Some(plain_text(&schema["default"])).filter(|text| widget.control == Control::Text && !text.is_empty());
    widget.placeholder = default.unwrap_or_else(|| example.to_owned());

    let constants = match widget.control {
        Control::Lines => return widget.is_multiline = true,
        Control::Checkboxes => &schema["items"],
        Control::Select => schema,
        _ => return,
    };

    let mut names = draft::choices(constants);
    let selected: Vec<_> = widget.text.lines().collect();
    // A stored value can have a spelling that is not offered, such as `ssh-ed25519`.
    let unlisted: Vec<_> = selected.iter().filter(|name| !names.contains(name)).copied().collect();
    names.extend(unlisted);
    let is_select = widget.control == Control::Select;
    if is_select && schema["default"].is_null() {
        names.insert(0, "");
    }

    let describe = |name: &str| {
        if is_select {
            &constants["x-enum-descriptions"][name]
        } else {
            &Value::Null
        }
    };
    let choices = names
        .iter()
        .map(|name| choice(name, describe(name), selected.contains(name)));
    widget.choices = choices.collect();

    for choice in &mut widget.choices {
        if let Some(label) = constants["x-enum-labels"][&choice.value].as_str() {
            choice.label = label.to_owned();
        }
    }

    if schema.flag("x-bitmask") {
        widget
            .choices
            .retain(|choice| choice.is_selected || choice.value != "all");
        for choice in &mut widget.choices {
            choice.label = capitalize(Operation::parse(&choice.value).map_or("all", Operation::verb));
        }
    } else if constants.flag("x-events") {
        for (heading, names) in event_groups() {
            let mut group = Vec::from_iter(
                widget
                    .choices
                    .extract_if(.., |choice| names.contains(&choice.value.as_str())),
            );
            group.iter_mut().take(1).for_each(|first| first.heading = Some(heading));
            widget.choices.append(&mut group);
        }
    }
}

fn choice(name: &str, description: &Value, is_selected: bool) -> Choice {
    let description = description.text("").replace('\n', " ").replace('`', "");
    let summary = description.split(". ").next().unwrap_or_default().trim_end_matches('.');
    let label = choice_label(name);
    let label = if hint(summary, &label).is_empty() {
        label
    } else if summary.starts_with(&label) {
        summary.to_owned()
    } else {
        format!("{label}: {summary}")
    };
    Choice {
        value: name.to_owned(),
        label,
        is_selected,
        heading: None,
    }
}
