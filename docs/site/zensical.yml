# `docs/site/build` adds `nav` and `copyright`, and runs Zensical on converted copies of the pages.
site_name: Tenure
docs_dir: pages

theme:
  # Web fonts would come from the network.
  font: false
  features:
    - content.code.copy
    - content.tabs.link
    - navigation.footer
    - search.highlight
    - toc.follow
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      toggle: { icon: lucide/sun, name: Switch to dark mode }
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      toggle: { icon: lucide/moon, name: Switch to light mode }

extra_css: [assets/manual.css]
extra:
  # The offline plugin loads a script from the network unless one has "iframe-worker" in its name.
  polyfills: [assets/iframe-worker-replacement.js]

# `manual/audit.py` checks the links of the finished site, which also contains rustdoc and Javadoc.
validation: false

markdown_extensions:
  - attr_list
  - tables
  - toc: { permalink: true, toc_depth: 3 }
  - pymdownx.blocks.tab: { alternate_style: true }
  - pymdownx.highlight
  - pymdownx.superfences

plugins:
  - search:
      # The default without the underscore, so that the name of a setting is one word.
      separator: '[\s\-,:!=\[\]()\\"`/]+|\.(?!\d)'
  - offline
  - mkdocstrings:
      handlers:
        python:
          paths: [python]
          options:
            # The sources and stubs are parsed, so the native module need not be built.
            allow_inspection: false
            filters: ["!^_", "^__init__$"]
            heading_level: 1
            inherited_members: true
            members_order: source
            merge_init_into_class: true
            separate_signature: true
            show_bases: true
            show_if_no_docstring: true
            show_overloads: false
            show_root_heading: true
            show_signature_annotations: true
            show_source: false
            signature_crossrefs: true
