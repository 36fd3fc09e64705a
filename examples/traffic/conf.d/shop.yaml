services:
  shop:                        # answered with the first endpoint that is up
    names: [www.shop.example.]
    check: {http: {url: "http://{address}/"}}
    endpoints:
      - {site: city-a, address: 10.1.0.5}
      - {site: city-b, address: 10.2.0.5}
      - {site: remote, address: 10.9.0.5}
