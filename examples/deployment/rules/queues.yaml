- queue: review
  owners: [big-orders, refunds]
  webhook: {url: "http://127.0.0.1:9000/review", body: event}
