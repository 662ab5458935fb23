"""The matchers of the paper cited as TOPSS. Start with `counting`; `entries` lists them all.

Ashayer, Leung, Jacobsen, "Predicate Matching and Subscription Matching in Publish/Subscribe Systems"
(2002).
"""
