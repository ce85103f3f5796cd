accounts:
  - name: default
namespaces:
  - name: demo
    hubs:
      - name: Chat_Room
    brokers:
      - name: chat-room
      - name: hello
        login:
          url: http://$SERVER/login
          publish: ["#"]
          subscribe: ["#"]
        users:
          - name: alice
        queues:
          - name: jobs
            filter: jobs/#
        ingests:
          - name: local
        push:
          - name: orders
            filter: orders/#
            url: http://$SERVER/first
        links:
          - name: inside
            rules:
              - filter: a/#
                direction: out
                qos: 2
            to_broker: chat-room
