# An AI agent whose chats outlive crashes, with a tool that needs approval. README.md says how to give it a model.
name: chat
vars:
  model_url: http://127.0.0.1:8080/v1
  model: local
  page_port: 8760
  api_port: 8761  # the page calls the port after its own
env: {MODEL_URL: "${model_url}", MODEL_NAME: "${model}"}
files: [static]
nodes:
  llm: {kind: entities.limit, settings: {at_once: 4}}
  chats: {kind: ./assistant.py:Chat, copies: 3, shards: 1, links: {llm: llm}}
  api:
    kind: gateway.http
    links: {nodes: chats}
    settings:
      listen: "127.0.0.1:${api_port}"
      origins: ["http://127.0.0.1:${page_port}", "http://localhost:${page_port}"]
      expose: [chats.Open, chats.Say, chats.Stop, chats.Leave, chats.Approval, chats.feed]
  page: {kind: gateway.asgi, settings: {app: ./page.py:app, listen: "127.0.0.1:${page_port}"}}
