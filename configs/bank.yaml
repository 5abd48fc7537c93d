# A bank that loses money: see zactor help debugging
# Watch for: `ask bank Balance` after a Transfer says less than before.
name: bank
nodes:
  bank:
    kind: ./bank.py:Bank
    links: {accounts: account}
  account:
    kind: ./bank.py:Account
    replicas: 2
try:
  - zactor ask bank Balance
  - zactor ask bank Transfer source=0 target=1 cents=2500
  - zactor trace Transfer
