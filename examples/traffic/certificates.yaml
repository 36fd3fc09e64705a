# The ACME client at city-a may answer the challenge for shop.example and *.shop.example.
dns:
  updates:
    city-a: {tsig_file: acme-city-a.key, txt: [_acme-challenge.shop.example.]}
