use super::holds;

#[test]
fn every_form_of_the_grammar_is_read() {
    for text in [
        "'a' in (groups) and 'b' in ((groups))",
        "length((groups)) eq +2",
        "not 'c' in groups and not userId in ('bob')",
        "'a' in groups eq true",
        "not (userId in ()) and not (1 in groups)",
        "userId ne 1 and userId in (1, true, null, (tolower('ANN')))",
    ] {
        assert_eq!(holds(text, Some("ann")), Ok(true), "{text}");
    }
    for text in ["'a' in (groups, 'a')", "groups in groups", "groups eq null", "userId gt 1", "'a' in userId", "()"] {
        assert!(holds(text, None).is_err(), "{text}");
    }
}

#[test]
fn functions_treat_a_missing_user_as_azure_does() {
    for text in [
        "not contains(userId, 'a') and not endswith('a', userId)",
        "indexof(userId, 'a') eq -1",
        "concat(userId, 'a') eq 'a' and concat(userId, null) eq null",
        "length(userId) eq null",
        "substring('ab', 3) eq null and substring('ab', 1, 2) eq null and substring('ab', 2) eq ''",
    ] {
        assert_eq!(holds(text, None), Ok(true), "{text}");
    }
}
