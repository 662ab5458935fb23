"""The usual spellings of true and false in databases' exports, and in spreadsheets of several languages."""

_TRUE = (
    "true t yes y on 1 1.0 1,0 wahr ja vrai oui verdadero sí si vero sì verdadeiro sim waar sant sann sand "
    "tosi prawda tak pravda igaz doğru истина да"
)
_FALSE = (
    "false f no n off 0 0.0 0,0 falsch nein faux non falso não onwaar nee falskt usann falsk nej nei epätosi "
    "fałsz nie nepravda hamis yanliş yanl\u0131ş ложь нет"
)
TRUTH_VALUES = dict.fromkeys(_TRUE.split(), True) | dict.fromkeys(_FALSE.split(), False)
"""By the text in lower case. pandas writes 1.0 and 0.0 for a column that has an empty cell."""
